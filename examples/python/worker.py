"""A worker for jobs of the kind "greeting", using only the standard library.

It survives the loss of any node, and if it crashes, another worker resumes its job.
Start `holdfast dev`, run it, and submit a job as in docs/reference/writing-a-client.md.
"""

import http.client, json, os, sys, threading, time, urllib.error, urllib.request, uuid

NODES = os.environ.get("HOLDFAST_HTTP")
if not NODES:
    NODES = "http://127.0.0.1:8400,http://127.0.0.1:8401,http://127.0.0.1:8402"
    print(f"HOLDFAST_HTTP is not set: using the addresses of `holdfast dev` ({NODES})", file=sys.stderr)
NODES = [node.strip().rstrip("/") for node in NODES.split(",") if node.strip()]
TOKEN = os.environ.get("HOLDFAST_TOKEN")
TTL = 10.0  # seconds until another worker may claim a job whose lease is not renewed
ME = {"owner_id": "python", "incarnation_id": str(uuid.uuid4())}


# Raised by an unreachable node, a truncated response, or a proxy's error page.
NO_RESPONSE = (OSError, ValueError, LookupError, TypeError, http.client.HTTPException)


def now():
    """Seconds on the boot clock, which keeps running while the machine is suspended."""
    clock = getattr(time, "CLOCK_BOOTTIME", getattr(time, "CLOCK_MONOTONIC", None))  # Windows has neither
    return time.monotonic() if clock is None else time.clock_gettime(clock)


class Rejected(Exception):
    """The cluster rejected a call, and retrying would not help."""


def call(method, **request):
    """Calls the cluster, with retries. Every call below is safe to deliver twice."""
    headers = {"Content-Type": "application/json"} | ({"Authorization": f"Bearer {TOKEN}"} if TOKEN else {})
    deadline = TTL / 5 + request.get("wait_ms", 0) / 1000  # fail over well before the lease expires
    body = json.dumps(request).encode()
    while True:
        node = NODES[0]
        try:
            sent = urllib.request.Request(f"{node}/api/v1/{method}", body, headers)
            try:
                with urllib.request.urlopen(sent, timeout=deadline) as response:
                    return json.load(response)
            except urllib.error.HTTPError as failed:
                error = json.load(failed)
                if error["code"] not in ("NotLeader", "NoLeader", "Overloaded", "OutcomeUnknown", "HistoryLost"):
                    raise Rejected(error["message"]) from None
        except NO_RESPONSE:
            pass  # try the next node
        if node == NODES[0]:
            NODES[:] = NODES[1:] + NODES[:1]  # atomic, because the renewal thread calls too
        time.sleep(0.1)


class Lease:
    """A job's lease, renewed in the background until done is set."""

    def __init__(self, lease):
        self.lease, self.ends, self.done = lease, 0, threading.Event()
        self.renew()  # the claim may have blocked for a long time
        threading.Thread(target=self.keep, daemon=True).start()

    def renew(self):
        asked_at = now()  # conservative: the cluster starts the TTL later
        self.lease = call("RenewProcessLease", lease=self.lease, ttl_ms=int(TTL * 1000))
        self.ends = asked_at + TTL

    def keep(self):
        try:
            while not self.done.wait(TTL / 3):
                self.renew()
        except Rejected:
            pass  # the lease is lost, and fence() will soon raise

    def fence(self):
        """The tokens to send with each write, so that it fails once the job has a new owner."""
        if now() >= self.ends:
            raise Rejected("the lease expired")
        return {name: self.lease[name] for name in ("lease_token", "fencing_token")}


def work(job, lease):
    name = job["input"]["metadata"]["name"]
    for step in range(3):
        # The replay key deduplicates the event across attempts.
        event = {"event_type": "step", "payload": step, "replay": {"key": f"step-{step}"}}
        call("AppendEvent", process_id=job["id"], request=event, fence=lease.fence())
        time.sleep(0.2)
    output = {"type": "success", "value": f"Hello, {name}"}
    call("CompleteProcess", process_id=job["id"], output=output, fence=lease.fence())


while True:
    for claim in call("ClaimNext", owner=ME, ttl_ms=int(TTL * 1000), limit=1, kinds=["greeting"], wait_ms=5000)["claims"]:
        job = claim["record"]
        completion = {"process_id": job["id"], "lease_token": claim["lease"]["lease_token"]}
        lease = None
        try:
            lease = Lease(claim["lease"])
            work(job, lease)
            call("CompleteProcessLease", completion=completion)
            print("done", job["id"], flush=True)
        except Exception as reason:  # one job must not crash the worker
            # Count a failed attempt. This is a no-op if the job has a new owner.
            failure = {"code": type(reason).__name__, "message": repr(reason)[:1000]}
            call("ReleaseForRetry", completion=completion, failure=failure)
            print("failed", job["id"], failure["message"], flush=True)
            time.sleep(1)  # a job without a backoff is ready again immediately
        finally:
            if lease:
                lease.done.set()
