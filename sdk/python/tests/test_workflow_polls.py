"""The polls of a worker that has both workflows and plain kinds."""

import concurrent.futures

import pytest
from support import error, proxy

from holdfast_sdk import ClusterError, Holdfast, Worker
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


def test_a_poll_leaves_out_a_stalled_kind_of_either_sort(app, kind):
    flow = f"{kind}-flow"
    leases = leases_of(app, [kind], flow)
    app.sync.submit(kind, None)
    assert poll(leases, without=[kind]) == []
    app.sync.submit(flow, None)
    assert poll(leases, without=[flow]) == [kind]
    assert poll(leases, without=[kind]) == [flow]


def test_a_worker_whose_first_poll_is_rejected_fails_on_startup(cluster, kind):
    rejection = error(400, "InvalidArgument")
    with proxy(cluster.urls[0], intercept=lambda *_: rejection) as url:
        app = Holdfast(url)

        @app.workflow(kind, version=1)
        async def flow(run, _):
            pass

        with pytest.raises(ClusterError, match="InvalidArgument"):
            Worker(app).run()
