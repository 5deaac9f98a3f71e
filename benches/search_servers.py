"""The servers of the benchmarks in Python: their processes, their costs, and a load for them."""

import os
import socket
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from itertools import cycle, islice
from pathlib import Path
from typing import Any

from idle import wait_until_idle
from redis import Connection, RedisError
from redis.backoff import NoBackoff
from redis.retry import Retry

Command = Sequence[bytes | str | int]

# In seconds: for a reply or a start, and for background work. The graph of 100,000 vectors takes minutes.
PATIENCE, WORK_PATIENCE = 300, 3600

# The commands that `send_all` sends before it reads their replies.
BATCH = 500

# A node keeps its log since the last snapshot in memory. That is no cost of a document.
SHORT_LOG = ("--snapshot-log", "8mb")


class Client:
    """One connection, which neither retries nor interprets replies."""

    def __init__(self, port: int) -> None:
        # The library's connection has no types.
        connect: Any = Connection
        self.connection = connect("127.0.0.1", port, protocol=2, retry=Retry(NoBackoff(), 0), socket_timeout=PATIENCE)

    def pack(self, command: Command) -> bytes:
        return b"".join(self.connection.pack_command(*command))

    def send(self, packed: bytes) -> None:
        self.connection.send_packed_command([packed])

    def receive(self) -> Any:
        return self.connection.read_response()

    def call(self, *command: bytes | str | int) -> Any:
        self.send(self.pack(command))
        return self.receive()

    def close(self) -> None:
        self.connection.disconnect()


class Server:
    """The processes of one system. Requests and measurements go to the last one, which leads."""

    def __init__(self, name: str, port: int, command_lines: list[list[str]], log: Path) -> None:
        self.name, self.port, self.command_lines, self.log = name, port, command_lines, log
        self.processes: list[subprocess.Popen[bytes]] = []
        self.client = Client(port)

    def start(self) -> None:
        with self.log.open("ab") as log:
            for line in self.command_lines:
                self.processes.append(subprocess.Popen(line, stdout=log, stderr=log))

    def kill(self) -> None:
        self.client.close()
        while self.processes:
            process = self.processes.pop()
            process.kill()
            process.wait()

    def wait_until(self, is_ready: Callable[[], object], pause: float = 0.01, patience: float = PATIENCE) -> None:
        """Repeats a question until its answer is true. An error counts as false."""
        deadline, error = time.monotonic() + patience, None
        while time.monotonic() < deadline and all(process.poll() is None for process in self.processes):
            try:
                if is_ready():
                    return
            except RedisError as latest:
                error = latest
            time.sleep(pause)
        raise SystemExit(f"{self.name} is not ready: {error}\n{self.log.read_text(errors='replace')[-2000:]}")

    def processor_time(self) -> float:
        """The seconds that all threads and all ended children have computed."""
        fields = Path(f"/proc/{self.processes[-1].pid}/stat").read_text().rpartition(")")[2].split()
        return sum(map(int, fields[11:15])) / os.sysconf("SC_CLK_TCK")

    def resident_bytes(self) -> int:
        pages = Path(f"/proc/{self.processes[-1].pid}/statm").read_text().split()[1]
        return int(pages) * os.sysconf("SC_PAGE_SIZE")

    def wait_for_index(self, client: Client, pause: float = 0.1) -> None:
        def is_built() -> bool:
            info = client.call("FT.INFO", "index")
            return int(info[info.index(b"indexing") + 1]) == 0

        self.wait_until(is_built, pause=pause, patience=WORK_PATIENCE)

    def wait_for_index_file(self) -> None:
        """NodeSync pauses between two files of its indexes, and looks idle meanwhile."""
        self.wait_until(lambda: b"search_cache_pending:1" not in self.client.call("INFO", "all"), pause=0.5)
        wait_until_idle()

    def create_index(self, schema: str) -> None:
        """Returns once the index is whole. No reply shows that of a graph, so the server must be idle too."""
        self.client.call("FT.CREATE", "index", "SCHEMA", *schema.split())
        self.wait_for_index(self.client)
        wait_until_idle(quiet=1, patience=WORK_PATIENCE)

    def drop_index(self) -> None:
        self.client.call("FT.DROPINDEX", "index")
        wait_until_idle()

    def send_all(self, commands: Iterable[Command]) -> None:
        remaining = iter(commands)
        while batch := list(islice(remaining, BATCH)):
            self.client.send(b"".join(map(self.client.pack, batch)))
            for _ in batch:
                self.client.receive()

    def cost(self, commands: Iterable[Command], clients: int, seconds: float) -> float:
        """The processor seconds of one command, with the background work that it causes.

        Each client has one command under way. The commands repeat until the time is over.
        """
        packed = cycle([self.client.pack(command) for command in commands])
        connections = [Client(self.port) for _ in range(clients)]
        for client in connections:
            client.call("PING")
        wait_until_idle()
        before, deadline, count = self.processor_time(), time.monotonic() + seconds, clients
        for client in connections:
            client.send(next(packed))
        while time.monotonic() < deadline:
            for client in connections:
                client.receive()
                client.send(next(packed))
            count += clients
        for client in connections:
            client.receive()
            client.close()
        wait_until_idle()
        return (self.processor_time() - before) / count


def free_ports(count: int) -> list[int]:
    with ExitStack() as stack:
        sockets = [stack.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(count)]
        return sorted(listener.getsockname()[1] for listener in sockets)


@contextmanager
def running(
    nodesync: str, redis: str, parent: Path, nodes: int = 1, flags: Sequence[str] = SHORT_LOG
) -> Iterator[list[Server]]:
    """Runs NodeSync with these flags, and one Redis. Both are empty, and sync each write."""
    with tempfile.TemporaryDirectory(dir=parent) as name, ExitStack() as stack:
        folder = Path(name)
        redis_port, *ports = free_ports(1 + nodes)

        def node_line(port: int) -> list[str]:
            peers = [f"127.0.0.1:{other}" for other in ports if other != port]
            return [nodesync, str(port), *peers, "--dir", f"{folder}/{port}", *flags]

        redis_line = [redis, "--port", str(redis_port), "--bind", "127.0.0.1", "--dir", name, "--save", ""]
        redis_line += ["--appendonly", "yes", "--appendfsync", "always", "--auto-aof-rewrite-percentage", "0"]
        ours = Server("NodeSync", ports[-1], [node_line(port) for port in ports], folder / "nodesync.log")
        theirs = Server("Redis alone", redis_port, [redis_line], folder / "redis.log")
        for server in ours, theirs:
            stack.callback(server.kill)
            server.start()
        ours.wait_until(lambda: b"raft_role:leader" in ours.client.call("INFO", "all"))
        # A new cluster accepts an index only once all nodes have agreed on their feature level.
        ours.wait_until(lambda: ours.client.call("FT.CREATE", "index", "SCHEMA", "unused", "TAG"))
        ours.drop_index()
        theirs.wait_until(lambda: theirs.client.call("PING"))
        yield [ours, theirs]
