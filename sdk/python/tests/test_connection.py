import asyncio
import json
import shutil
import socket
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest
from support import Nodes, eventually, proxy, running

from holdfast_sdk import ClusterError, Holdfast, Worker
from holdfast_sdk._transport import credentials as _credentials


@pytest.mark.parametrize("fault", ["drop", "truncate", "html"])
def test_every_write_takes_effect_once_when_its_response_is_lost(cluster, kind, fault):
    seen, effects = set(), []

    def spoil_the_first(method, request, response):
        if method == "PollJobs":
            request = json.loads(request)["poll_id"] if b"job_id" in response else None
        if request and (method, request) not in seen:
            seen.add((method, request))
            return fault
        return None

    with proxy(cluster.urls[0], spoil_the_first) as url:
        app = Holdfast(url)

        @app.job(kind)
        async def job(run, _):
            await run.step("effect", effects.append, "step")
            first = await run.wait_for("go", int)
            with run.scope("again"):
                return first, await run.wait_for("go", int)

        submitted = app.sync.submit(job, None)
        app.sync.signal(submitted, "go", 1)
        app.sync.signal(submitted, "go", 2)
        with running(app):
            assert app.sync.result(submitted, timeout=10) == [1, 2]
        assert (effects, app.sync.get(submitted).attempts) == (["step"], 1)


def test_an_unknown_outcome_is_not_definite(cluster, kind):
    with proxy(cluster.urls[0], lambda *_: "drop") as url, pytest.raises(ClusterError) as failed:
        Holdfast(url, call_timeout=0.1).sync.submit(kind, None)
    assert (failed.value.code, failed.value.definite) == ("Unavailable", False)


@pytest.mark.parametrize(
    "method", ["SubmitJobs", "PollJobs", "AdvanceJobs", "WriteStreams", "FinishJobs"]
)
def test_a_retry_waits_as_long_as_the_node_asks(cluster, kind, monkeypatch, method):
    overloaded = {"code": "Overloaded", "message": "", "definite": True, "retry_after_ms": 1234}
    in_status = method == "FinishJobs"
    rejections = [(200, {"statuses": [{"retry": overloaded}]}) if in_status else (503, overloaded)]
    delays, sleep = [], asyncio.sleep

    def note_delay(delay):
        delays.append(delay)
        return sleep(0 if delay == 1.234 else delay)

    def reject_once(called, _):
        return rejections.pop() if called == method and rejections else None

    monkeypatch.setattr(asyncio, "sleep", note_delay)
    with proxy(cluster.urls[0], intercept=reject_once) as url:
        app = Holdfast(url)

        @app.job(kind)
        async def job(run, _):
            run.stream("out").write("text")
            await run.step("step", str)

        with running(app):
            app.sync.result(app.sync.submit(job, None), timeout=10)
    assert 1.234 in delays


def test_a_shutdown_releases_the_jobs_of_its_abandoned_poll(cluster, app, kind, result):
    leased, stopped = threading.Event(), threading.Event()

    def hold(method, request, response):
        if method == "PollJobs" and b"job_id" in response and not leased.is_set():
            leased.set()
            stopped.wait()

    async def handler(run, _):
        return run.attempt

    submitted = app.sync.submit(kind, None)
    with proxy(cluster.urls[0], hold) as url:
        first = Holdfast(url)
        first.job(kind)(handler)
        with running(first, drain_timeout=5):
            assert leased.wait(10)
        stopped.set()
    result(app.job(kind)(handler))
    assert app.sync.result(submitted, timeout=5) == 2


def test_a_job_survives_the_loss_of_each_node(tmp_path):
    with Nodes(tmp_path, 3) as nodes:
        app = Holdfast(nodes.http)

        @app.job("failover")
        def job(run, _):
            for i in range(3):
                run.step(f"kill {i}", nodes.kill, i)
                run.step(f"start {i}", nodes.start, i)
            return run.attempt

        with running(app):
            assert app.sync.result(app.sync.submit(job, None), timeout=30) == 1


def test_a_client_behind_a_load_balancer_leaves_a_node_without_a_leader():
    connections = []

    class Balancer(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"

        def do_POST(self):
            self.rfile.read(int(self.headers["Content-Length"]))
            connections.append(self)
            status, code = (503, "NoLeader") if self is connections[0] else (404, "NotFound")
            body = json.dumps({"code": code, "message": "", "definite": True}).encode()
            self.send_response(status)
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

    with ThreadingHTTPServer(("127.0.0.1", 0), Balancer) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        with pytest.raises(ClusterError) as failed:
            Holdfast(f"127.0.0.1:{server.server_port}", call_timeout=15).sync.get("any")
        server.shutdown()
    assert failed.value.code == "NotFound"


def test_a_cluster_that_has_lost_writes_gives_out_no_work(tmp_path, caplog):
    with Nodes(tmp_path, 1) as nodes:
        app = Holdfast(nodes.http)
        job = app.job("lost")(lambda run, _: None)
        submitted = app.sync.submit(job, None)
        shutil.copytree(tmp_path / "n0", tmp_path / "copy")
        for _ in range(5):
            app.sync.signal(submitted, "lost")
        nodes.kill(0)
        shutil.rmtree(tmp_path / "n0")
        (tmp_path / "copy").rename(tmp_path / "n0")
        nodes.start(0)
        Holdfast(nodes.http).sync.get(submitted)
        with running(app):
            eventually(lambda: "HistoryLost" in caplog.text)
        assert app.sync.get(submitted).attempts == 0


def test_a_client_certificate_from_the_environment(secured, kind, monkeypatch):
    node, certs, _ = secured
    app = Holdfast()
    monkeypatch.setenv("HOLDFAST_HTTP", node)
    for name, file in {"CA": "ca", "CERT": "shop", "KEY": "shop-key"}.items():
        monkeypatch.setenv(f"HOLDFAST_TLS_{name}", f"{certs / file}.pem")
    job = app.job(kind)(lambda run, number: number + 1)
    with running(app):
        assert app.sync.result(app.sync.submit(job, 1), timeout=10) == 2


@pytest.mark.parametrize("encoding", ["utf-8", "utf-16-le", "utf-16-be"])
def test_files_with_a_byte_order_mark_and_crlf(secured, kind, tmp_path, encoding):
    node, certs, token = secured

    def saved(name, text):
        (tmp_path / name).write_text(f"\ufeff{text}", encoding, newline="\r\n")
        return tmp_path / name

    names = "ca.pem", "shop.pem", "shop-key.pem"
    ca, cert, key = (saved(name, (certs / name).read_text()) for name in names)
    Holdfast(node, tls_ca=ca, tls_cert=cert, tls_key=key).sync.submit(kind, None)
    Holdfast(node, tls_ca=ca, token_file=saved("token", f"{token(kind)}\n")).sync.submit(kind, None)


def test_a_file_without_pem_text_is_named(secured, tmp_path):
    node, certs, _ = secured
    ca = tmp_path / "unmarked.pem"
    ca.write_text((certs / "ca.pem").read_text(), "utf-16-le")
    with pytest.raises(ValueError, match=r"unmarked\.pem has no PEM block"):
        Holdfast(node, tls_ca=ca).sync.get("job")


@pytest.mark.parametrize("secure", [False, True], ids=["http", "https"])
def test_calls_workers_and_locks_all_ignore_a_proxy_in_the_environment(
    cluster, connect, kind, monkeypatch, secure
):
    app = connect(kind) if secure else Holdfast(cluster.urls)
    job = app.job(kind)(lambda run, _: 1)
    with socket.create_server(("127.0.0.1", 0)) as listener:
        for name in ("http_proxy", "https_proxy"):
            monkeypatch.setenv(name, f"http://127.0.0.1:{listener.getsockname()[1]}")
        monkeypatch.setenv("no_proxy", "")
        with running(app), app.sync.lock(f"locks/{kind}", kind=kind):
            assert app.sync.execute(job, None) == 1
        listener.setblocking(False)
        with pytest.raises(BlockingIOError):
            listener.accept()


def test_a_token_file_is_reloaded(secured, tmp_path, monkeypatch):
    node, certs, token = secured
    monkeypatch.setattr(_credentials, "_RELOAD_SECONDS", 0)
    file = tmp_path / "token"
    file.write_text(token("a") + "\n")
    app = Holdfast(node, tls_ca=certs / "ca.pem", token_file=file)
    with pytest.raises(ClusterError, match="PermissionDenied"):
        app.sync.submit("b", None)
    file.write_text("")  # as in the middle of a rotation
    app.sync.submit("a", None)
    file.write_text(token("b"))
    app.sync.submit("b", None)


def test_a_call_that_began_with_a_replaced_token_is_repeated(secured, kind, tmp_path, monkeypatch):
    node, certs, token = secured
    # Only a rejection reloads the file, so each call begins with the token from before.
    monkeypatch.setattr(_credentials, "_RELOAD_SECONDS", 3600)
    file = tmp_path / "token"
    file.write_text("revoked")
    client, app = (Holdfast(node, tls_ca=certs / "ca.pem", token_file=file) for _ in range(2))
    for connected in client, app:
        with pytest.raises(ClusterError, match="Unauthenticated"):
            connected.sync.get("job")
    file.write_text(token(kind))
    app.job(kind)(lambda run, number: number + 1)
    with running(app):
        assert client.sync.result(client.sync.submit(kind, 1), timeout=10) == 2


def test_a_worker_without_credentials_fails_on_startup(secured, kind):
    node, certs, _ = secured
    app = Holdfast(node, tls_ca=certs / "ca.pem")
    app.job(kind)(lambda run, _: None)
    with pytest.raises(ClusterError, match="Unauthenticated"):
        Worker(app).run()


def test_an_unknown_ca_is_rejected_at_once(secured):
    with pytest.raises(ClusterError, match="CERTIFICATE_VERIFY_FAILED"):
        Holdfast(f"https://{secured[0]}", call_timeout=600).sync.get("job")


def test_a_token_is_never_sent_in_plaintext_or_quoted(cluster, secured):
    with pytest.raises(ValueError, match="use https"):
        Holdfast(cluster.urls, token="secret").sync.get("job")
    with pytest.raises(ValueError, match="must be only the secret") as malformed:
        Holdfast(secured[0], token="token hunter2").sync.get("job")
    assert "hunter2" not in str(malformed.value)


def test_a_token_may_be_as_long_as_an_id_token_with_many_groups():
    id_token = f"a.{'b' * 20_000}.c"
    assert _credentials._checked_token(id_token, "the token") == id_token
