import contextlib
import json
import socketserver
import threading

import pytest
from support import eventually, proxy, running, text_of

from holdfast_sdk import Backoff, ClusterError, Holdfast, JobFailedError, Submission
from holdfast_sdk._leasing import output_sender as _output_sender

LIMIT = 20_000
LOST = "[text lost: a proxy rejected it]"


def limit_bodies(method, request):
    return (413, "too large") if len(request) > LIMIT else None


@pytest.fixture
def behind(cluster):
    """Returns an app that connects through a proxy."""
    with contextlib.ExitStack() as proxies:
        yield lambda rule: Holdfast(proxies.enter_context(proxy(cluster.urls[0], intercept=rule)))


def test_413_fails_a_submit_at_once_and_splits_a_batch(behind, kind):
    app = behind(limit_bodies)
    with pytest.raises(ClusterError, match=r"with \d+ bytes.* to 2 MiB") as failed:
        app.sync.submit(kind, "x" * LIMIT)
    assert (failed.value.code, failed.value.definite) == ("TooLarge", True)
    ids = [f"{kind}-{i}" for i in range(5)]
    jobs = app.sync.submit_many(Submission(kind, "x" * (LIMIT // 3), id=id) for id in ids)
    assert [job.id for job in jobs] == ids


def test_413_is_seen_if_the_proxy_closes_without_reading_the_body(kind):
    class Rejecter(socketserver.StreamRequestHandler):
        def handle(self):
            while self.rfile.readline().strip():
                pass
            self.wfile.write(b"HTTP/1.1 413 Too Large\r\nContent-Length: 0\r\n\r\n")

    with socketserver.TCPServer(("127.0.0.1", 0), Rejecter) as server:
        threading.Thread(target=server.serve_forever, args=[0.01]).start()
        try:
            with pytest.raises(ClusterError, match="TooLarge"):
                Holdfast(f"127.0.0.1:{server.server_address[1]}").sync.submit(kind, "x" * 1_000_000)
        finally:
            server.shutdown()


@pytest.mark.parametrize(
    ("handler", "problem"),
    [
        (lambda run, _: "x" * LIMIT, "FinishJobs"),
        (lambda run, _: len(run.step("page", lambda: "x" * LIMIT)), "AdvanceJobs"),
        (lambda run, _: len(run.step("page", lambda: "x" * (2 << 20))), "UploadValue.*64 MiB"),
    ],
    ids=["result", "step", "upload"],
)
def test_413_of_a_lone_request_is_a_counted_failure(behind, kind, handler, problem):
    app = behind(limit_bodies)
    job = app.sync.submit(app.job(kind)(handler), None, attempts=2, backoff=Backoff(0.001))
    with running(app), pytest.raises(JobFailedError, match=f"request_too_large: .*{problem}"):
        app.sync.result(job, timeout=20)
    assert app.sync.get(job).attempts == 2


def test_413_splits_the_records_of_an_attempt(behind, kind):
    app = behind(limit_bodies)
    child = app.job(f"{kind}-child")(lambda run, text: len(text))

    @app.job(kind, version=1)
    async def job(run, _):
        return await run.all(run.spawn(str(i), child, "x" * (LIMIT // 2)) for i in range(3))

    with running(app):
        assert app.sync.result(app.sync.submit(job, None, attempts=1), timeout=20) == [10_000] * 3


def test_413_splits_heartbeats(behind, kind):
    accepted, done = set(), threading.Event()

    def one_lease(method, request):
        leases = json.loads(request)["leases"] if method == "HeartbeatJobs" else []
        if len(leases) > 1:
            return 413, "too large"
        accepted.update(lease["job_id"] for lease in leases)
        return None

    app = behind(one_lease)
    job = app.job(kind)(lambda run, _: done.wait())
    app.sync.submit_many(Submission(job, None) for _ in range(2))
    with running(app):
        try:
            eventually(lambda: len(accepted) == 2)
        finally:
            done.set()


def test_413_splits_the_writes_of_streams(behind, kind, monkeypatch):
    monkeypatch.setattr(_output_sender, "_GATHER_SECONDS", 60)
    app, written = behind(limit_bodies), threading.Barrier(2, timeout=20)
    text = "x" * (LIMIT // 2)

    @app.job(kind)
    def job(run, _):
        run.stream("log").write(text)
        written.wait()

    jobs = app.sync.submit_many(Submission(job, None) for _ in range(2))
    with running(app):
        assert [text_of(app.sync.follow(each, "log")) for each in jobs] == [text, text]


def test_413_splits_a_lone_write_of_a_stream(behind, kind):
    app, text = behind(limit_bodies), "é\x01".join(map(str, range(LIMIT // 2)))

    @app.job(kind)
    def job(run, _):
        run.stream("other").write("short")
        run.stream("log").write(text)

    with running(app):
        submitted = app.sync.submit(job, None)
        texts = [text_of(app.sync.follow(submitted, name)) for name in ("other", "log")]
    assert texts == ["short", text]


@pytest.mark.parametrize("stored", [True, False], ids=["stored", "not_stored"])
def test_413_after_a_lost_response_neither_repeats_text_nor_hides_its_loss(cluster, kind, stored):
    text, writes = "x" * LIMIT, []

    def intercept(method, request):
        if method == "WriteStreams":
            writes.append(request)
            if len(writes) == 2:
                return None if stored else (502, "bad gateway")
        return limit_bodies(method, request)

    def tamper(method, *_):
        return "html" if method == "WriteStreams" and len(writes) == 2 else None

    def talk(stream):
        stream.write("start")  # a repeat of a step's first write would hide behind its reset
        eventually(lambda: writes)
        stream.write(text)

    with proxy(cluster.urls[0], tamper, intercept) as url:
        app = Holdfast(url)

        @app.job(kind)
        def job(run, _):
            run.step("long", lambda: talk(run.stream("log")))
            run.stream("log").write("end")

        with running(app):
            read = text_of(app.sync.follow(app.sync.submit(job, None), "log"))
    assert read == f"start{text if stored else LOST}end"


def test_a_reader_sees_that_a_firewall_has_refused_text(behind, kind):
    app = behind(lambda _, request: (403, "forbidden") if b"DROP TABLE" in request else None)
    job = app.job(kind)(lambda run, _: run.stream("log").write("DROP TABLE"))
    # A starved machine may lose such a short lease, which costs an attempt.
    submitted = app.sync.submit(job, None, attempts=100, backoff=Backoff(0.001))
    with running(app, lease_ttl=2):
        assert text_of(app.sync.follow(submitted, "log")) == LOST


def test_a_request_that_a_firewall_keeps_refusing_is_a_counted_failure(behind, kind):
    app = behind(lambda _, request: (403, "forbidden") if b"DROP TABLE" in request else None)
    job = app.job(kind)(lambda run, _: run.step("query", lambda: "DROP TABLE"))
    submitted = app.sync.submit(job, None, backoff=Backoff(0.001))
    with running(app, lease_ttl=2):
        eventually(lambda: app.sync.get(submitted).error_code == "request_refused")


def test_a_refusal_that_passes_costs_no_attempt(behind, kind):
    statuses = [404, 403, 429]
    app = behind(lambda method, _: method == "AdvanceJobs" and statuses and (statuses.pop(), ""))
    job = app.job(kind)(lambda run, _: run.step("attempt", lambda: run.attempt))
    with running(app):
        assert app.sync.result(app.sync.submit(job, None), timeout=20) == 1
