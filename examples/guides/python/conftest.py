"""Runs the Python code of the guides against one real node.

Each file defines `app`, whose worker runs during that file's tests. The files share the node, so
a job ID may be used only once, and a test leaves no unfinished job, schedule or limit behind.
"""

import os
from collections.abc import Iterator

import pytest

from holdfast_sdk.testing import Cluster


@pytest.fixture(scope="session", autouse=True)
def cluster() -> Iterator[Cluster]:
    """The node, which a plain `Holdfast()` and the `holdfast` command find in the environment."""
    with Cluster() as cluster, pytest.MonkeyPatch.context() as patch:
        for name in list(os.environ):
            if name.startswith("HOLDFAST_") and name != "HOLDFAST_BIN":
                patch.delenv(name)
        patch.setenv("HOLDFAST_HTTP", ",".join(cluster.urls))
        patch.setenv("HOLDFAST_ADDRS", ",".join(cluster.addrs))
        yield cluster


@pytest.fixture(scope="module", autouse=True)
def worker(request: pytest.FixtureRequest, cluster: Cluster) -> Iterator[None]:
    """A file that starts its own workers overrides this fixture."""
    with cluster.worker(request.module.app):
        yield


@pytest.fixture(autouse=True)
def anyio_backend() -> str:
    """Makes AnyIO's plugin run the async tests."""
    return "asyncio"
