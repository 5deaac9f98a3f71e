"""The installed wheel, and the clean-up of both helpers. `packaging/test_packages.sh` runs this."""

import os
import signal
import subprocess
import sys
import time
from contextlib import suppress
from pathlib import Path

import pytest
import redis
from nodesync import Cluster, ClusterError


@pytest.fixture
def data(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    return tmp_path


def leftovers(data: Path) -> list[Path]:
    """The files in this directory, and the processes that name it."""
    found = list(data.iterdir())
    for command_line in Path("/proc").glob("[0-9]*/cmdline"):
        with suppress(OSError):
            if bytes(data) in command_line.read_bytes():
                found.append(command_line.parent)
    return found


def test_data_survives_the_loss_and_return_of_the_majority(nodesync_cluster: Cluster) -> None:
    cluster = nodesync_cluster
    first, second, third = cluster.ports
    client = redis.Redis.from_url(cluster.url)
    assert client.dbsize() == 0
    client.set("order", "paid")
    assert (cluster.kill_leader(), cluster.leader) == (third, second)
    assert client.info("raft")["raft_leader_id"] == second
    assert (cluster.kill_leader(), cluster.leader, cluster.running) == (second, None, [first])
    with pytest.raises(ClusterError, match="no majority"):
        cluster.kill_leader()
    cluster.kill(first)
    for port in cluster.ports:
        cluster.restart(port)
    assert cluster.leader == third
    assert [redis.Redis.from_url(url).get("order") for url in cluster.urls] == [b"paid"] * 3


def test_kill_leader_names_the_successor_of_a_leader_that_has_ended() -> None:
    with Cluster(3) as cluster:
        leader = redis.Redis.from_url(cluster.urls[-1])
        os.kill(leader.info("server")["process_id"], signal.SIGKILL)
        with pytest.raises(ClusterError, match=f"node {cluster.ports[-1]} has ended"):
            cluster.kill_leader()
        assert cluster.kill_leader() == cluster.ports[1]


def test_nodes_take_flags_and_a_password_but_no_variables(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("NODESYNC_DATABASES", "2")
    with Cluster(3, flags=["--maxmemory", "64mb"], password="-p@ss/ wörd%41") as cluster:
        settings = redis.Redis.from_url(cluster.url).config_get("maxmemory", "databases")
        assert settings == {"maxmemory": str(64 << 20), "databases": "16"}
        assert b"p@ss" not in Path(f"/proc/{cluster._process.pid}/cmdline").read_bytes()
        with pytest.raises(redis.AuthenticationError):
            redis.Redis(cluster.host, cluster.port).get("order")


def test_mistakes_are_named_and_leave_nothing(data: Path) -> None:
    with pytest.raises(ClusterError, match="no-such-flag"):
        Cluster(3, flags=["--no-such-flag"])
    with pytest.raises(ClusterError, match="--nodes"):
        Cluster(10)
    with pytest.raises(ClusterError, match="NOAUTH"):
        Cluster(flags=["--requirepass", "secret"])
    with Cluster() as cluster:
        with pytest.raises(ClusterError, match="no node has the port 0"):
            cluster.kill(0)
        with pytest.raises(ClusterError, match="runs already"):
            cluster.restart(cluster.port)
    assert leftovers(data) == []
    cluster.stop()
    with pytest.raises(ClusterError, match="has stopped"):
        cluster.kill_leader()


# Each starts a cluster, prints a line, and ends with its input. Neither stops the cluster.
OWNERS = {
    "python": [sys.executable, "-uc", "import nodesync, sys; c = nodesync.Cluster(3); print(); sys.stdin.read()"],
    "node": ["node", "-e", "require('nodesync').startCluster({nodes: 3}).then(console.log); process.stdin.resume()"],
}


@pytest.mark.parametrize("language", OWNERS)
@pytest.mark.parametrize("is_killed", [False, True])
def test_nodes_end_with_their_owner(data: Path, language: str, is_killed: bool) -> None:
    owner = subprocess.Popen(OWNERS[language], stdin=subprocess.PIPE, stdout=subprocess.PIPE, start_new_session=True)
    assert owner.stdout and owner.stdout.readline()
    assert len(leftovers(data)) == 4, "one directory and three nodes"
    if is_killed:
        os.killpg(owner.pid, signal.SIGKILL)
    owner.communicate(timeout=60)
    deadline = time.monotonic() + 60
    while left := leftovers(data):
        assert time.monotonic() < deadline, left
        time.sleep(0.05)
