"""A worker with workflows keeps serving its plain kinds until the cluster can start them."""

import concurrent.futures

import pytest
from support import Nodes, eventually, proxy

from holdfast_sdk import Holdfast
from holdfast_sdk._leasing.leases import Leases
from holdfast_sdk._runtime import io


def leases_of(app, kinds, workflow):
    workflows = [{"kind": workflow, "language": "python", "version": 1}]
    return Leases(app._transport, {"id": "w", "kinds": kinds, "workflows": workflows}, [], 30)


def poll(leases, without=()):
    """Returns the kinds of the leased jobs. It prefetches, so that it does not wait."""
    leased = io.block_on(leases.poll(9, 1, set(without), concurrent.futures.Future()))
    io.block_on(leases._heartbeat(leased))
    return [lease.job["kind"] for lease in leased]


def test_workflows_start_once_the_format_is_raised(tmp_path, caplog):
    with Nodes(tmp_path, 1, "--hold-format", "4") as nodes:
        app = Holdfast(nodes.http)
        app.sync.submit("flow", None)
        app.sync.submit("plain", None)
        leases = leases_of(app, ["plain"], "flow")
        assert poll(leases) == ["plain"]
        assert poll(leases, without=["plain"]) == []
        assert caplog.text.count("cannot start workflows (flow)") == 1

        nodes.kill(0)
        nodes.flags = ()
        nodes.start(0)
        assert eventually(lambda: poll(leases)) == ["flow"]


@pytest.mark.parametrize(
    ("code", "message"),
    [
        ("InvalidArgument", "worker.workflows: unknown field"),
        ("Unsupported", "this node does not know field 9 of JobWorker"),
    ],
    ids=["direct", "forwarded"],
)
def test_a_node_of_0_4_0_rejects_workflows(cluster, kind, caplog, code, message):
    upgraded, flow = False, f"{kind}-flow"

    def reject(method, request):
        if b'"workflows"' in request and not upgraded:
            return 400, {"code": code, "message": message, "definite": True}
        return None

    with proxy(cluster.urls[0], intercept=reject) as url:
        app = Holdfast(url)
        app.sync.submit(flow, None)
        app.sync.submit(kind, None)
        assert poll(leases_of(app, [], flow)) == []
        leases = leases_of(app, [kind], flow)
        assert poll(leases) == [kind]
        assert "upgrade all nodes" in caplog.text

        upgraded = True
        assert poll(leases, without=[flow]) == []
        assert poll(leases) == [flow]
