"""A client leaves a node that is gone, and stays with one that is only slow."""

import contextlib
import http.client
import json
import os
import signal
import socket
import threading
from concurrent.futures import ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest
from support import Nodes, eventually, running, text_of

from holdfast_sdk import ClusterError, Holdfast
from holdfast_sdk._runtime import io
from holdfast_sdk._transport import failover, large, sharing, transport
from holdfast_sdk._transport.credentials import Credentials

HANG_SECONDS = 30
NEVER = 3600
PROBE = "DurabilityTier"


class Node:
    """Stands in for a node, which a test can freeze, slow down or depose."""

    def __init__(self, id):
        self.id, self.leader, self.term, self.last_contact_ms = id, "a", 1, 0
        self.omits_term = self.forbids_probes = False
        self.requests = []
        self.holding = set()
        """The methods that get no response for now."""

    def freeze(self):
        self.holding = {"Call", PROBE}

    def count(self, method):
        return self.requests.count(method)

    def response(self, method):
        if method == PROBE and self.forbids_probes:
            return 403, {}, b"<html>Forbidden</html>"
        answer = {"cluster_id": "test", "leader_id": self.leader}
        if method == PROBE or not self.omits_term:
            answer |= {"term": self.term, "last_contact_ms": self.last_contact_ms}
        return 200, answer, json.dumps({"node_id": self.id}).encode()


@pytest.fixture(autouse=True)
def _no_timeouts(monkeypatch):
    """Only a failover can end a request to a frozen node."""
    monkeypatch.setattr(transport, "REQUEST_SECONDS", NEVER)
    monkeypatch.setattr(sharing, "REQUEST_SECONDS", NEVER)
    monkeypatch.setattr(failover, "_SILENCE_SECONDS", 0.1)
    monkeypatch.setattr(failover, "_LONG_SILENCE_SECONDS", 0.3)
    monkeypatch.setattr(failover, "_ROUND_SECONDS", 0.02)


@pytest.fixture
def serve():
    """Returns the address of a server that gives each connection to the node that `pick` names."""
    over = threading.Event()

    def serve(pick, ip="127.0.0.1", port=0):
        class Handler(BaseHTTPRequestHandler):
            protocol_version = "HTTP/1.1"

            def handle(self):
                self.node = pick()
                with contextlib.suppress(OSError):
                    super().handle()

            def do_POST(self):
                self.rfile.read(int(self.headers["Content-Length"]))
                method = self.path.rpartition("/")[2]
                self.node.requests.append(method)
                while method in self.node.holding and not over.wait(0.01):
                    pass
                status, answer, body = self.node.response(method)
                self.send_response(status)
                self.send_header("Holdfast-Answer", json.dumps(answer))
                self.send_header("Content-Length", str(len(body)))
                self.end_headers()
                self.wfile.write(body)

            def log_message(self, *_):
                pass

        try:
            server = servers.enter_context(ThreadingHTTPServer((ip, port), Handler))
        except OSError:
            pytest.skip(f"cannot listen on {ip}")
        threading.Thread(target=server.serve_forever, args=[0.01]).start()
        servers.callback(server.shutdown)
        return f"{ip}:{server.server_port}"

    with contextlib.ExitStack() as servers:
        yield serve
        over.set()


@pytest.fixture
def a():
    return Node("a")


@pytest.fixture
def b():
    return Node("b")


@pytest.fixture
def name(serve, a, b, monkeypatch):
    """Returns an address whose name has the listed IP addresses: first a's, and then b's."""
    ips, lookup = ["127.0.0.1", "127.0.0.2"], socket.getaddrinfo
    port = int(serve(lambda: a).rpartition(":")[2])
    serve(lambda: b, ips[1], port)

    def getaddrinfo(host, *args, **options):
        hosts = ips if host == "nodes.test" else [host]
        return [info for each in hosts for info in lookup(each, *args, **options)]

    monkeypatch.setattr(socket, "getaddrinfo", getaddrinfo)
    return f"nodes.test:{port}", ips


def connect(*addresses):
    return transport.Transport(addresses, Credentials(), cluster="")


def start(client, **request):
    return io.start(client.call("Call", request, NEVER))


def responder(call):
    return call.result(HANG_SECONDS)["node_id"]


def leader_of(address):
    with contextlib.closing(http.client.HTTPConnection(address)) as node:
        node.request("POST", f"/api/v1/{PROBE}", "{}", {"Content-Type": "application/json"})
        return json.loads(node.getresponse().headers["Holdfast-Answer"]).get("leader_id")


@pytest.mark.parametrize("omits_term", [False, True], ids=["term", "no_term"])
@pytest.mark.parametrize("wait_ms", [0, 1000], ids=["call", "long_poll"])
def test_a_silent_leader_is_left_only_when_it_is_deposed(serve, a, b, omits_term, wait_ms):
    a.omits_term = b.omits_term = omits_term
    client = connect(serve(lambda: a), serve(lambda: b))
    assert responder(start(client)) == "a"
    a.freeze()
    a.requests.clear()
    calls = [start(client, wait_ms=wait_ms) for _ in range(3)]
    eventually(lambda: b.count(PROBE) >= 10)
    assert (b.count("Call"), a.count(PROBE)) == (0, 1)
    b.leader, b.term = "b", 2
    assert [responder(call) for call in calls] == ["b"] * 3


@pytest.mark.parametrize("forbidden", [False, True], ids=["node", "gateway"])
def test_a_slow_call_stays_with_a_node_that_responds_to_probes(serve, a, b, forbidden):
    a.holding, a.forbids_probes = {"Call"}, forbidden
    a.leader = b.leader = "b"
    call = start(connect(serve(lambda: a), serve(lambda: b)))
    eventually(lambda: a.count(PROBE) >= 4)
    a.holding = set()
    assert (responder(call), a.count("Call"), b.count("Call")) == ("a", 1, 0)


def test_an_election_during_a_pause_does_not_end_a_slow_call(serve, a, monkeypatch):
    monkeypatch.setattr(failover, "_FORGET_SECONDS", -1)
    client = connect(serve(lambda: a))
    responder(start(client))
    eventually(lambda: not client._failover._monitor)
    a.holding, a.term = {"Call"}, 2
    call = start(client)
    eventually(lambda: a.count(PROBE) >= 4)
    a.holding = set()
    assert (responder(call), a.count("Call")) == ("a", 2)


def test_a_long_poll_is_not_probed_as_early_as_a_call(serve, a, monkeypatch):
    monkeypatch.setattr(failover, "_LONG_SILENCE_SECONDS", NEVER)
    a.holding, other = {"Call"}, Node("other")
    other.holding = {"Call"}
    poll = start(connect(serve(lambda: a)), wait_ms=1000)
    call = start(connect(serve(lambda: other)))
    eventually(lambda: other.count(PROBE) >= 3)
    a.holding = other.holding = set()
    assert (responder(poll), responder(call), a.count(PROBE)) == ("a", "other", 0)


def give_up(client, node, **request):
    """Cancels a call as soon as the node has received it."""
    received = node.count("Call")
    call = start(client, **request)
    eventually(lambda: node.count("Call") > received)
    call.cancel()


def test_a_call_that_is_given_up_leaves_a_silent_leader_only_when_it_is_deposed(
    serve, a, b, monkeypatch
):
    monkeypatch.setattr(failover, "_GIVEN_UP_SECONDS", NEVER)
    client = connect(serve(lambda: a), serve(lambda: b))
    a.freeze()
    give_up(client, a)
    eventually(lambda: b.count(PROBE) >= 10)
    give_up(client, a)
    b.leader, b.term = "b", 2
    eventually(lambda: not client._failover._monitor)
    assert (responder(start(client)), a.count("Call"), b.count("Call")) == ("b", 2, 1)


def test_a_call_that_is_given_up_stays_with_a_node_that_responds(serve, a, b, monkeypatch):
    monkeypatch.setattr(failover, "_GIVEN_UP_SECONDS", NEVER)
    client = connect(serve(lambda: a), serve(lambda: b))
    a.holding = {"Call"}
    give_up(client, a)
    eventually(lambda: not client._failover._monitor)
    a.holding = set()
    assert a.count(PROBE) >= 1
    assert responder(start(client)) == "a"


@pytest.mark.parametrize(("wait_ms", "seconds"), [(0, 0.2), (1000, NEVER)], ids=["call", "poll"])
def test_probes_end_after_a_request_is_given_up(serve, a, monkeypatch, wait_ms, seconds):
    monkeypatch.setattr(failover, "_GIVEN_UP_SECONDS", seconds)
    client = connect(serve(lambda: a))
    a.freeze()
    give_up(client, a, wait_ms=wait_ms)
    eventually(lambda: not client._failover._monitor and not client._failover._inquiries)


def test_a_silent_follower_is_left_for_the_leader(serve, a, b):
    b.freeze()
    client = connect(serve(lambda: b), serve(lambda: a))
    assert responder(start(client)) == "a"


def test_a_node_that_has_lost_its_leader_is_left(serve, a, b):
    b.holding, b.last_contact_ms = {"Call"}, 1000
    assert responder(start(connect(serve(lambda: b), serve(lambda: a)))) == "a"


@pytest.mark.parametrize("pooled", [1, 2], ids=["probe_responded", "probe_silent"])
def test_a_frozen_leader_behind_a_load_balancer_is_left(serve, a, b, pooled):
    backends = [a]
    client = connect(serve(lambda: backends[-1]))
    a.holding = {"Call"}
    calls = [start(client) for _ in range(pooled)]
    eventually(lambda: a.count("Call") == pooled)
    a.holding = set()
    assert [responder(call) for call in calls] == ["a"] * pooled
    a.freeze()
    b.leader, b.term = "b", 2
    backends.append(b)
    assert responder(start(client)) == "b"


def test_a_name_whose_first_address_is_frozen_leads_to_the_second(name, a, b):
    a.freeze()
    b.leader = "b"
    client = connect(name[0])
    assert responder(start(client)) == "b"
    calls = [start(client) for _ in range(5)]  # these need new connections
    assert [responder(call) for call in calls] == ["b"] * 5
    assert a.count("Call") == 1


def test_a_node_is_found_after_it_has_silently_moved(name, a, b):
    address, ips = name
    new_ip = ips.pop()
    client = connect(address)
    assert responder(start(client)) == "a"
    a.freeze()
    b.id, ips[0] = "a", new_ip  # neither the leader nor the term changes
    responder(start(client))
    assert b.count("Call") == 1


def test_a_download_is_abandoned_only_when_it_stalls(serve, b, monkeypatch):
    monkeypatch.setattr(failover, "_LONG_SILENCE_SECONDS", 2)
    monkeypatch.setattr(large, "_timeout", lambda _: large.aiohttp.ClientTimeout())
    b.leader = "b"
    with socket.create_server(("127.0.0.1", 0)) as server:
        client = connect(f"127.0.0.1:{server.getsockname()[1]}", serve(lambda: b))
        download = io.start(large.download(client, {"size": 1 << 20, "location": {}}, NEVER))
        with server.accept()[0] as connection:
            connection.recv(4096)
            connection.sendall(b"HTTP/1.1 200 OK\r\nContent-Length: 1048576\r\n\r\nx")
            [transfer] = client._failover._requests
            call = start(client)
            while not call.done():
                connection.sendall(b"x")
                threading.Event().wait(0.01)
            assert responder(call) == "b"
            assert not transfer.abandoned
            connection.settimeout(HANG_SECONDS)
            assert connection.recv(1) == b""
        download.cancel()


def test_a_slow_resolver_gets_one_lookup_of_a_name_at_a_time(serve, a, name, monkeypatch):
    lookup, looking, release = socket.getaddrinfo, [], threading.Event()

    def slow(host, *args, **options):
        if host == "nodes.test":
            looking.append(host)
            release.wait(HANG_SECONDS)
        return lookup(host, *args, **options)

    monkeypatch.setattr(socket, "getaddrinfo", slow)
    leaderless = Node("c")
    leaderless.leader = ""
    a.freeze()
    call = start(connect(serve(lambda: a), name[0], serve(lambda: leaderless)))
    eventually(lambda: leaderless.count(PROBE) >= 4)
    assert len(looking) == 1
    release.set()
    a.holding = set()
    responder(call)


def test_a_repeated_long_poll_gets_its_whole_wait(monkeypatch):
    now, limits = [0], []
    monkeypatch.setattr(transport.io, "now", lambda: now[0])

    async def send(limit):
        limits.append(limit)
        if len(limits) < 3:
            now[0] += 8
            raise ClusterError("Unavailable", "the leader is elsewhere", False)

    io.start(connect("127.0.0.1:1").retry(send, timeout=5, wait=10)).result(HANG_SECONDS)
    assert limits == [15, 15, 15]


def test_a_forked_child_monitors_its_own_requests(serve, a, b):
    client = connect(serve(lambda: b), serve(lambda: a))
    responder(start(client))
    inherited = client._failover
    eventually(lambda: not inherited._monitor)
    # In a child, the parent's loop and its monitor no longer run.
    inherited.loop, inherited._monitor = None, object()
    b.freeze()
    assert responder(start(client)) == "a"


@pytest.mark.skipif(os.name != "posix", reason="needs SIGSTOP")
def test_writes_waits_and_streams_leave_a_frozen_leader(tmp_path):
    with ThreadPoolExecutor() as threads, Nodes(tmp_path, 3) as nodes:
        job = Holdfast(nodes.http).sync.submit("frozen", None)
        leader = int(eventually(lambda: leader_of(nodes.http[0])).removeprefix("n"))
        urls = nodes.http[leader:] + nodes.http[:leader]
        writer, waiter, reader, app = (Holdfast(urls, call_timeout=NEVER) for _ in range(4))
        for client in writer, waiter, reader, app:
            client.sync.get(job)

        @app.job("frozen")
        async def handler(run, _):
            run.stream("log").write("text")
            return await run.wait_for("go", int)

        nodes.processes[leader].send_signal(signal.SIGSTOP)
        result = threads.submit(waiter.sync.result, job)
        text = threads.submit(lambda: text_of(reader.sync.follow(job, "log")))
        with running(app):
            threads.submit(writer.sync.signal, job, "go", 7).result(HANG_SECONDS)
            assert (result.result(HANG_SECONDS), text.result(HANG_SECONDS)) == (7, "text")
