"""Resolves each name under .test from the file of that name in SCENARIO_HOSTS."""

import os
import socket
from pathlib import Path
from typing import Any


def install() -> None:
    """Replaces the system's resolver, which is below the SDK and aiohttp's cache."""
    directory = os.environ.get("SCENARIO_HOSTS")
    if not directory:
        return
    system_lookup = socket.getaddrinfo

    def lookup(host: Any, *args: Any, **kwargs: Any) -> Any:
        if isinstance(host, str) and host.endswith(".test"):
            host = Path(directory, host).read_text()
        return system_lookup(host, *args, **kwargs)

    socket.getaddrinfo = lookup
