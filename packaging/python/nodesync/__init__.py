"""Temporary NodeSync clusters for tests. The command `nodesync fixture` owns the nodes."""

from __future__ import annotations

import json
import os
import subprocess
import threading
from collections.abc import Sequence
from contextlib import suppress
from importlib import metadata
from pathlib import Path
from typing import Any
from urllib.parse import quote

__all__ = ["Cluster", "ClusterError"]


class ClusterError(RuntimeError):
    """The cluster did not start, or could not do what was asked."""


def _program() -> str:
    # An editor may run the tests of a virtual environment that is not on the PATH.
    for file in metadata.files("nodesync") or []:
        if file.name == "nodesync" and Path(file.locate()).is_file():
            return str(file.locate())
    # `pip install --target` moves the program after it has recorded its path.
    return str(Path(__file__).parent.parent / "bin/nodesync")


class Cluster:
    """Empty nodes on free ports of 127.0.0.1. They end with `stop`, a `with` block or this process.

    The constructor and each method return once all running nodes serve, if these are a majority.
    """

    host = "127.0.0.1"
    ports: list[int]
    """The ports of all nodes, in ascending order."""
    running: list[int]
    """The ports of the nodes that run."""
    leader: int | None
    """The port of the leader, or None without a majority."""
    dir: Path
    """The directory with the data and the log of each node."""

    def __init__(self, nodes: int = 1, *, flags: Sequence[str] = (), password: str | None = None) -> None:
        """Starts 1 to 9 nodes, each with these flags of `nodesync`."""
        if isinstance(flags, str):
            raise TypeError('flags is a list of words, such as ["--maxmemory", "64mb"]')
        self._login = f":{quote(password, safe='')}@" if password else ""
        self._lock = threading.RLock()
        self._process = subprocess.Popen(
            [_program(), "fixture", f"--nodes={nodes}", "--", *flags],
            # Other users of the machine can read a command line.
            env={**os.environ, "NODESYNC_FIXTURE_PASSWORD": password or ""},
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            encoding="utf-8",
            # If our whole process group is killed, this process must survive to end the nodes.
            start_new_session=True,
        )
        self._receive()

    @property
    def port(self) -> int:
        """The port of the first node. In a cluster it never leads, so it survives `kill_leader`."""
        return self.ports[0]

    @property
    def url(self) -> str:
        """The Redis URL of the first node."""
        return self.urls[0]

    @property
    def urls(self) -> list[str]:
        """The Redis URLs of all nodes. The last running node leads."""
        return [f"redis://{self._login}{self.host}:{port}" for port in self.ports]

    def kill_leader(self) -> int:
        """Kills the leader with SIGKILL, and returns its port."""
        return self._request("kill leader")

    def kill(self, port: int) -> None:
        """Kills a node with SIGKILL."""
        self._request(f"kill {port:d}")

    def restart(self, port: int) -> None:
        """Starts a killed node again, with its port and its data."""
        self._request(f"start {port:d}")

    def stop(self) -> None:
        """Ends the nodes and deletes their data. Further calls do nothing."""
        # Closing the input would not do: a forked child may have it open too.
        self._process.terminate()
        with self._lock, suppress(BrokenPipeError), self._process:
            self.running, self.leader = [], None

    def __enter__(self) -> Cluster:
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    def _request(self, line: str) -> int:
        """Returns the port of the node that was killed or started."""
        with self._lock:
            if self._process.poll() is not None:
                raise ClusterError("the cluster has stopped")
            print(line, file=self._process.stdin, flush=True)
            return int(self._receive()["node"])

    def _receive(self) -> dict[str, Any]:
        assert self._process.stdout and self._process.stderr
        try:
            line = self._process.stdout.readline()
            if not line:
                raise ClusterError(self._process.stderr.read().strip() or "the cluster has stopped")
        except BaseException:
            # After an interrupted wait, the next request would get the reply to this one.
            self.stop()
            raise
        reply: dict[str, Any] = json.loads(line)
        if "error" in reply:
            raise ClusterError(reply["error"])
        self.ports, self.running, self.leader = reply["ports"], reply["running"], reply["leader"]
        self.dir = Path(reply["dir"])
        return reply
