"""TLS files and tokens, which are reloaded so that they can be rotated without a restart."""

import codecs
import contextlib
import os
import re
import ssl
import tempfile
from collections.abc import Iterator
from pathlib import Path

from .._runtime.io import log, now

File = str | os.PathLike[str]

_RELOAD_SECONDS = 1
_UTF16_MARKS = (codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)


class Credentials:
    def __init__(
        self,
        tls_ca: File | None = None,
        tls_cert: File | None = None,
        tls_key: File | None = None,
        token: str | None = None,
        token_file: File | None = None,
    ) -> None:
        self._ca, self._cert, self._key = tls_ca, tls_cert, tls_key
        if bool(self._cert) != bool(self._key):
            raise ValueError("a client certificate needs both tls_cert and tls_key")
        self._token_file = token_file
        self._loaded: list[bytes] = []
        self._checked = now()
        self.token = None if token is None or token_file else _checked_token(token, "the token")
        self.tls: ssl.SSLContext | None = None
        self._load()

    def refresh(self) -> None:
        if now() - self._checked >= _RELOAD_SECONDS:
            self._reload()

    def has_replaced(self, token: str | None) -> bool:
        """Reports whether the file has another token by now."""
        self._reload()
        return self.token != token

    def _reload(self) -> None:
        self._checked = now()
        try:
            self._load()
        except (OSError, ValueError) as error:
            log.warning("failed to reload credentials; keeping the previous ones: %s", error)

    def _load(self) -> None:
        if self._token_file:
            text = _decode(Path(self._token_file).read_bytes())
            self.token = _checked_token(text, f"token file {self._token_file}")
        contents = [Path(file).read_bytes() for file in (self._ca, self._cert, self._key) if file]
        if contents == self._loaded:
            return
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        if self._ca:
            with _pem_file(self._ca) as ca:
                context.load_verify_locations(ca)
        else:
            context.load_default_certs()
        if self._cert and self._key:
            with _pem_file(self._cert) as cert, _pem_file(self._key) as key:
                context.load_cert_chain(cert, key)
        self.tls, self._loaded = context, contents


def _decode(content: bytes) -> str:
    """Honors a byte order mark. Redirection in Windows PowerShell writes UTF-16 with one."""
    return content.decode("utf-16" if content.startswith(_UTF16_MARKS) else "utf-8-sig", "replace")


@contextlib.contextmanager
def _pem_file(file: File) -> Iterator[File]:
    """Yields a path for `ssl`, which takes a key only from a file, and cannot read UTF-16."""
    content = Path(file).read_bytes()
    text = _decode(content)
    if "-----BEGIN " not in text:
        raise ValueError(f"{file} has no PEM block: save the certificate or key as PEM, in UTF-8")
    if not content.startswith(_UTF16_MARKS):
        yield file
        return
    with tempfile.TemporaryDirectory() as private:
        copy = Path(private, "utf-8.pem")
        copy.write_bytes(text.encode())
        yield copy


def _checked_token(text: str, source: str) -> str:
    """A node would only report a malformed token as expired. The error never quotes the secret."""
    token = text.strip()
    if not re.fullmatch(r"[!-~]{1,49152}", token) or re.search(r"^\$|[\"']", token):
        raise ValueError(f"{source} must be only the secret that `holdfast token create` printed")
    return token
