"""A candidate in an election over HTTP. With "finite", it has done its work after ten seconds, and idles."""

import itertools
import json
import os
import sys
import time
import urllib.request
import uuid

TTL = 2
nodes = itertools.cycle(os.environ["HOLDFAST_HTTP"].split(","))


def post(url: str, body: dict) -> dict:
    request = urllib.request.Request(url, json.dumps(body).encode(), {"Content-Type": "application/json"})
    try:
        return json.load(urllib.request.urlopen(request, timeout=1))
    except (OSError, ValueError):
        time.sleep(0.1)
        return {}


def call(name: str, body: dict) -> dict:
    return post(f"{next(nodes)}/api/v1/{name}", body | {"ttl_ms": TTL * 1000})


end = time.monotonic() + (10 if "finite" in sys.argv else 1e6)
while time.monotonic() < end:
    owner = {"owner_id": "candidate", "incarnation_id": str(uuid.uuid4())}
    trusted = time.monotonic() + TTL
    lease = call("AcquireLock", {"name": "locks/leader", "register": True, "owner": owner, "wait_ms": 500}).get("acquired")
    while lease and time.monotonic() < min(trusted, end):
        time.sleep(0.25)
        post(os.environ["HOLDFAST_EFFECTS"], {"lock": "locks/leader", "fencing_token": lease["fencing_token"]})
        sent = time.monotonic()
        if call("RenewProcessLease", {"lease": lease}):
            trusted = sent + TTL
time.sleep(1e6)
