"""A worker for jobs of the kind "greeting", with nothing but Python's own library.

It outlives the death of any node, and when it dies itself, the next worker goes on
with its job. Run it beside `holdfast dev`, and submit a job as in docs/reference/writing-a-client.md.
"""

import http.client, json, os, sys, threading, time, urllib.error, urllib.request, uuid

NODES = os.environ.get("HOLDFAST_HTTP")
if not NODES:
    NODES = "http://127.0.0.1:8400,http://127.0.0.1:8401,http://127.0.0.1:8402"
    print(f"HOLDFAST_HTTP is not set: using the addresses of `holdfast dev` ({NODES})", file=sys.stderr)
NODES = [node.strip().rstrip("/") for node in NODES.split(",") if node.strip()]
TOKEN = os.environ.get("HOLDFAST_TOKEN")
TTL = 10.0  # seconds until others may take the job of a worker that is silent
ME = {"owner_id": "python", "incarnation_id": str(uuid.uuid4())}


# What comes of a node that is gone, of half an answer, or of a proxy's page.
NO_ANSWER = (OSError, ValueError, LookupError, TypeError, http.client.HTTPException)


def now():
    """Seconds on the boot clock, which goes on while the machine is suspended."""
    clock = getattr(time, "CLOCK_BOOTTIME", getattr(time, "CLOCK_MONOTONIC", None))  # Windows has neither
    return time.monotonic() if clock is None else time.clock_gettime(clock)


class Refused(Exception):
    """The cluster refused a call, and would refuse it again."""


def call(method, **request):
    """Makes a call. It may arrive twice, and all calls below can bear that."""
    headers = {"Content-Type": "application/json"} | ({"Authorization": f"Bearer {TOKEN}"} if TOKEN else {})
    deadline = TTL / 5 + request.get("wait_ms", 0) / 1000  # a silent node must not cost the lease
    body = json.dumps(request).encode()
    while True:
        node = NODES[0]
        try:
            sent = urllib.request.Request(f"{node}/api/v1/{method}", body, headers)
            try:
                with urllib.request.urlopen(sent, timeout=deadline) as answer:
                    return json.load(answer)
            except urllib.error.HTTPError as failed:
                error = json.load(failed)
                if error["code"] not in ("NotLeader", "NoLeader", "Overloaded", "OutcomeUnknown", "HistoryLost"):
                    raise Refused(error["message"]) from None
        except NO_ANSWER:
            pass  # another node answers
        if node == NODES[0]:
            NODES[:] = NODES[1:] + NODES[:1]  # in one step: the lease is renewed beside the work
        time.sleep(0.1)


class Lease:
    """The right to work on a job, renewed in the background until done is set."""

    def __init__(self, lease):
        self.lease, self.ends, self.done = lease, 0, threading.Event()
        self.renew()  # the claim may have waited long for its answer
        threading.Thread(target=self.keep, daemon=True).start()

    def renew(self):
        asked_at = now()  # the cluster counts from later on
        self.lease = call("RenewProcessLease", lease=self.lease, ttl_ms=int(TTL * 1000))
        self.ends = asked_at + TTL

    def keep(self):
        try:
            while not self.done.wait(TTL / 3):
                self.renew()
        except Refused:
            pass  # the lease is lost, and fence says so soon

    def fence(self):
        """What each write brings along, so that it fails once the job is another's."""
        if now() >= self.ends:
            raise Refused("the lease ran out")
        return {name: self.lease[name] for name in ("lease_token", "fencing_token")}


def work(job, lease):
    name = job["input"]["metadata"]["name"]
    for step in range(3):
        # The replay key makes it one event, however many attempts the job takes.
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
        except Exception as reason:  # one job must not end the worker
            # The attempt counts as failed. If the job is another's by now, this changes nothing.
            failure = {"code": type(reason).__name__, "message": repr(reason)[:1000]}
            call("ReleaseForRetry", completion=completion, failure=failure)
            print("failed", job["id"], failure["message"], flush=True)
            time.sleep(1)  # a job without a backoff is ready again at once
        finally:
            if lease:
                lease.done.set()
