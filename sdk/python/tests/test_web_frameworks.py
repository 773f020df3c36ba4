"""Runs web applications as their users would, each in its own processes."""

import contextlib
import http.server
import json
import os
import re
import signal
import sqlite3
import subprocess
import sys
import threading
import urllib.request
from pathlib import Path

import pytest
from support import eventually, warnings_of

EXAMPLES = Path(__file__).parents[3] / "examples/python"
MANAGE = EXAMPLES / "django_bank/manage.py"
DIRECT = urllib.request.build_opener(urllib.request.ProxyHandler({}))

TEST_CASE = """
from django.db import connection
from django.test import TestCase
from holdfast_sdk import Holdfast
from holdfast_sdk.testing import Cluster

app = Holdfast()


@app.job("count", version=1)
def count(run, _):
    return run.step("count", lambda: connection.cursor().execute("select 1").fetchone()[0])


class Tests(TestCase):
    def test_first(self):
        assert connection.in_atomic_block
        with Cluster() as cluster, cluster.worker(app):
            assert app.sync.result(app.sync.submit(count, None), timeout=30) == 1


class LaterTests(Tests):
    "Its transaction begins after a worker has started to follow them."
"""

GEVENT_APP = """
import gevent.monkey, json
from holdfast_sdk import Holdfast

app, blocking_sleep = Holdfast(), gevent.monkey.get_original("time", "sleep")


def wsgi(environ, start_response):
    name = environ["PATH_INFO"][1:]

    def block():
        with app.lock(f"locks/{name}", ttl=1.5):
            blocking_sleep(1.6)  # like a database driver that gevent cannot patch
        return "kept"

    def submit():
        return app.sync.submit(name, None).state

    calls = [gevent.spawn(call) for call in (submit, submit, block)]
    start_response("200 OK", [])
    return [json.dumps([call.get() for call in calls]).encode()]
"""

DOWNLOADS_APP = """
import gc, time
from fastapi import FastAPI
from fastapi.responses import StreamingResponse
from holdfast_sdk import Holdfast
from holdfast_sdk._runtime import io

api, app = FastAPI(), Holdfast()
gc.disable()  # or chance would decide which thread collects the abandoned generators


@api.get("/rows/{name}")
def download(name: str):
    def rows():
        with app.lock(f"locks/{name}", ttl=600):
            while True:
                yield "row\\n"
                time.sleep(0.01)

    return StreamingResponse(rows())


@api.post("/collect")
def collect():
    io.soon(gc.collect)
    return [lock.name for lock in app.sync.list_locks(held=True)]
"""


@pytest.fixture
def python(cluster, tmp_path):
    """Starts Python in a temporary directory, with its output in a pipe."""
    with contextlib.ExitStack() as processes:

        def python(*args, **variables):
            variables |= {"HOLDFAST_HTTP": cluster.urls[0], "PYTHONDONTWRITEBYTECODE": "1"}
            process = subprocess.Popen(
                [sys.executable, "-u", *args],
                cwd=tmp_path,
                env=os.environ | variables,
                stdout=subprocess.PIPE,
                stderr=subprocess.STDOUT,
                text=True,
            )
            processes.enter_context(process)
            processes.callback(process.kill)
            return process

        yield python


def assert_exits(process, status=0):
    output = process.stdout.read()
    assert process.wait() == status, output
    return output


def await_line(process, text):
    output = ""
    while text not in output:
        line = process.stdout.readline()
        assert line, output
        output += line
    return line


def await_address(server):
    return re.search(r"http://[\d.:]+", await_line(server, "http://127.0.0.1:")).group()


def request(method, url, body=None, content_type="application/x-www-form-urlencoded"):
    message = urllib.request.Request(url, body, {"Content-Type": content_type}, method=method)
    with DIRECT.open(message, timeout=60) as response:
        return json.load(response)


def test_django_finishes_a_transfer_on_another_worker(cluster, app, python, tmp_path):
    def balances():
        with contextlib.closing(sqlite3.connect(tmp_path / "bank.sqlite3", timeout=30)) as database:
            return dict(database.execute("select name, balance from bank_account"))

    assert_exits(python(MANAGE, "migrate", "--run-syncdb"))
    with cluster.relay(f"sqlite:{tmp_path / 'bank.sqlite3'}"):
        worker = python(MANAGE, "worker")
        address = await_address(python(MANAGE, "runserver", "--noreload", "0"))
        form = b"source=ann&target=bob&amount=20"
        job_id = request("POST", f"{address}/transfers", form)["job"]
        eventually(lambda: balances() == {"ann": -20})
    job = app.sync.get(job_id)

    worker.terminate()
    assert_exits(worker)
    app.sync.signal(job, "approve", True)
    python(MANAGE, "worker")
    app.sync.result(job, timeout=30)
    assert balances() == {"ann": -20, "bob": 20}
    assert warnings_of(cluster, job) == []


def test_django_runs_the_test_worker_in_its_test_cases(python, tmp_path):
    (tmp_path / "test_case.py").write_text(TEST_CASE)
    assert "Ran 3 tests" in assert_exits(python(MANAGE, "test", "bank", "."))


@pytest.fixture
def receiver():
    """A server for webhooks, which responds when `may_respond` is set."""

    class Handler(http.server.BaseHTTPRequestHandler):
        def do_POST(self):
            server.bodies.append(json.loads(self.rfile.read(int(self.headers["Content-Length"]))))
            server.may_respond.wait()
            self.send_response(204)
            self.end_headers()

    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        server.bodies, server.may_respond = [], threading.Event()
        threading.Thread(target=server.serve_forever, args=[0.01]).start()
        yield server
        server.may_respond.set()
        server.shutdown()


def test_fastapi_drains_its_worker_and_exits_on_sigterm(app, kind, python, receiver):
    server = python(
        *("-m", "uvicorn", "--app-dir", EXAMPLES, "--port", "0", "fastapi_webhooks:api"),
        WEBHOOK_URL=f"http://127.0.0.1:{receiver.server_port}",
    )
    url = f"{await_address(server)}/events/{kind}"
    for _ in range(2):
        request("PUT", url, b'{"text": "hello"}', "application/json")
    eventually(lambda: receiver.bodies)
    assert request("GET", url) == "running"

    server.terminate()
    await_line(server, "Waiting for application shutdown")
    receiver.may_respond.set()
    assert "Application shutdown complete" in assert_exits(server, -signal.SIGTERM)
    assert app.sync.result(f"webhook-{kind}", timeout=20) == 204
    assert receiver.bodies == [{"text": "hello"}]


def test_fastapi_releases_the_locks_of_aborted_downloads(kind, python, tmp_path):
    (tmp_path / "downloads.py").write_text(DOWNLOADS_APP)
    address = await_address(python("-m", "uvicorn", "--port", "0", "downloads:api"))
    for number in range(5):
        with DIRECT.open(f"{address}/rows/{kind}-{number}") as download:
            assert download.readline() == b"row\n"
    eventually(lambda: kind not in str(request("POST", f"{address}/collect")))


def test_gunicorn_with_gevent_makes_first_calls_and_keeps_a_lock(kind, python, tmp_path):
    (tmp_path / "green.py").write_text(GEVENT_APP)
    options = "--worker-class", "gevent", "--bind", "127.0.0.1:0", "--no-control-socket"
    server = python("-m", "gunicorn", *options, "--preload", "green:wsgi")
    try:
        outcomes = request("GET", f"{await_address(server)}/{kind}")
        assert outcomes == ["running", "running", "kept"]
    finally:
        server.send_signal(signal.SIGQUIT)  # a kill would leave its worker behind
        server.wait()


@pytest.mark.parametrize("patched_first", [True, False])
def test_gevent_resolves_host_names_whenever_it_patches(cluster, kind, python, patched_first):
    patch = "monkey.patch_all()"
    lines = [
        "from gevent import monkey",
        patch if patched_first else "",
        "from holdfast_sdk import Holdfast",
        "def take(host='127.0.0.1'):",
        f"    app = Holdfast([{cluster.urls[0]!r}.replace('127.0.0.1', host)])",
        f"    with app.lock({kind!r}, max_wait=0): pass",
        "take()",
        "" if patched_first else patch,
        "import sys; sys.setswitchinterval(1e-6)",  # so that the threads race for their first hubs
        "take('localhost')",
    ]
    assert_exits(python("-c", "\n".join(lines)), 0)
