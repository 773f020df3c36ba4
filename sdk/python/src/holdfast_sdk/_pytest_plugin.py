"""The fixtures that pytest loads from this distribution's entry point."""

from collections.abc import Iterator

import pytest

from .testing import Cluster


@pytest.fixture
def holdfast_cluster() -> Iterator[Cluster]:
    """An empty Holdfast cluster of one node."""
    with Cluster() as cluster:
        yield cluster


@pytest.fixture
def holdfast_time_skipping_cluster() -> Iterator[Cluster]:
    """An empty Holdfast cluster that skips time: see `Cluster.advance`."""
    with Cluster(time_skipping=True) as cluster:
        yield cluster
