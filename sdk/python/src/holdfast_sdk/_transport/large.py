"""Moves values over 1 MiB to and from the cluster's value store, on the I/O thread."""

import hashlib

import aiohttp

from .._errors import ClusterError
from .._values.codec import Large, Message
from .failover import note_progress
from .transport import PART_BYTES, Transport, parts

_UPLOAD_TRIES = 3
# A node cuts the connection if the value is corrupt, which looks as if the node had died.
_DOWNLOAD_TRIES = 5


async def hash_of(value: Large) -> str:
    if not value.sha256:
        digest = hashlib.sha256()
        async for part in parts(value.text):
            digest.update(part)
        value.sha256 = digest.hexdigest()
    return value.sha256


async def upload(transport: Transport, value: Large, timeout: float) -> None:
    """Stores a value, and sets its reference. After an error, a repeat resumes the same upload."""
    size, tries = len(value.text), 0
    await hash_of(value)

    async def send(_: float) -> Message:
        query = {"upload_id": value.upload_id}
        return await transport.request(
            "UploadValue", _timeout(size), transport.parse, value.text, query
        )

    while True:
        if not value.upload_id:
            request = {"size": size, "sha256": value.sha256}
            value.upload_id = (await transport.call("BeginUpload", request, timeout))["upload_id"]
        try:
            value.reference, value.upload_id = await transport.retry(send, timeout), ""
            return
        except ClusterError as error:
            if error.code != "NotFound":
                raise
            value.upload_id, tries = "", tries + 1  # the upload has expired
            if tries == _UPLOAD_TRIES:
                raise


async def download(transport: Transport, stored: Message, timeout: float) -> Large:
    """Returns the bytes of a StoredValue, which it has verified."""
    tries = 0

    async def read(response: aiohttp.ClientResponse) -> Large:
        nonlocal tries
        tries += 1
        received, digest, problem = [], hashlib.sha256(), "its bytes do not match its hash"
        try:
            async for part in response.content.iter_chunked(PART_BYTES):
                note_progress()
                received.append(part)
                digest.update(part)
        except aiohttp.ClientPayloadError:
            problem = "the node stopped sending it, as it does if the store has changed it"
        if sum(map(len, received)) == stored["size"] and digest.hexdigest() == stored["sha256"]:
            return Large(b"".join(received))
        code = "Unavailable" if tries < _DOWNLOAD_TRIES else "Corrupt"
        raise ClusterError(code, f"cannot read the value: {problem}")

    async def send(_: float) -> Large:
        limits, location = _timeout(stored["size"]), stored["location"]
        return await transport.request("ReadValue", limits, read, query=location)

    return await transport.retry(send, timeout)


def _timeout(size: int) -> aiohttp.ClientTimeout:
    """Allows for a slow link. A node reports a store that hangs after 10 s."""
    return aiohttp.ClientTimeout(total=30 + size / 100_000, sock_connect=5, sock_read=30)
