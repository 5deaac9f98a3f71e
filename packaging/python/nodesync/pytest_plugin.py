"""The fixtures that pytest finds once this package is installed."""

from collections.abc import Iterator

import pytest

from . import Cluster


@pytest.fixture
def nodesync_node() -> Iterator[Cluster]:
    """One empty NodeSync node for this test."""
    with Cluster() as cluster:
        yield cluster


@pytest.fixture
def nodesync_cluster() -> Iterator[Cluster]:
    """An empty NodeSync cluster of three nodes for this test."""
    with Cluster(3) as cluster:
        yield cluster
