"""Measures what snapshots cost, beside Valkey with `appendfsync always`. Prints a Markdown table.

amplification: one server loads random values, and then gets twice as many bytes of updates. The table
has the bytes that the disk receives for each byte of an update, in brackets those that the server passes to the
kernel, and its restart after `kill -9`. Nothing else may write to that disk meanwhile.

latency: three nodes, or a primary with two replicas, get 8,000 SETs a second to 1 % of their keys. The
table has the latency of one more client, and the leader's peak memory.

NODESYNC names the program. All data lie in TMPDIR, which must be on a disk. Needs `pip install redis`.
"""

import argparse
import os
import random
import shutil
import subprocess
import sys
import tempfile
import time
import zlib
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import NamedTuple

from idle import wait_until_idle
from search_servers import WORK_PATIENCE, Command, Server, free_ports

MB = 10**6
VALUE_BYTES = 1024
PIPELINE = 256

# The load rests after each 32 MB. Otherwise a slow machine would skip snapshots, and look better.
PIPELINES_BETWEEN_RESTS = 32 * MB // (PIPELINE * VALUE_BYTES)

# The place of this counter in a device's `stat`, and its unit on every device (Linux's Documentation/block/stat.rst).
SECTORS_WRITTEN, SECTOR_BYTES = 6, 512

SETS_A_SECOND = 8000

# In seconds, between the requests of the client whose latency is measured.
PROBE_PAUSE = 0.005


class Row(NamedTuple):
    label: str
    shape: str
    hot_percent: int


ROWS = {
    "strings": Row("strings, 1 % change", "strings", 1),
    "hash": Row("one hash, 1 % changes", "hash", 1),
    "queue": Row("one list as a queue", "queue", 1),
    "all": Row("strings, all change", "strings", 100),
}


class Contestant(NamedTuple):
    name: str
    program: str

    def command_line(self, port: int, ports: list[int], data_mb: int) -> list[str]:
        """The command line of one member, without its directory. The last port leads."""
        if self.name == "NodeSync":
            peers = [f"127.0.0.1:{other}" for other in ports if other != port]
            return [self.program, str(port), *peers, "--maxmemory", f"{max(5120, data_mb * 5 // 2)}mb"]
        line = [self.program, "--port", str(port), "--bind", "127.0.0.1", "--save", ""]
        line += ["--appendonly", "yes", "--appendfsync", "always", "--repl-diskless-sync-delay", "0"]
        return line if port == ports[-1] else [*line, "--replicaof", "127.0.0.1", str(ports[-1])]


@contextmanager
def running(contestant: Contestant, nodes: int, data_mb: int) -> Iterator[Server]:
    """Runs empty servers. Their directories lie beside their log."""
    with tempfile.TemporaryDirectory() as folder, ExitStack() as stack:
        ports = free_ports(nodes)
        lines = [
            [*contestant.command_line(port, ports, data_mb), "--dir", tempfile.mkdtemp(dir=folder)] for port in ports
        ]
        server = Server(contestant.name, ports[-1], lines, Path(folder) / "output")
        stack.callback(server.kill)
        server.start()

        def is_ready() -> bool:
            info = server.client.call("INFO", "all")
            if contestant.name == "NodeSync":
                return b"raft_role:leader" in info
            return bool(info.count(b"state=online") == nodes - 1)

        server.wait_until(is_ready)
        # A new cluster raises its feature level first.
        wait_until_idle(quiet=3)
        yield server


def process_counter(server: Server, file: str, name: str) -> int:
    lines = Path(f"/proc/{server.processes[-1].pid}/{file}").read_text().splitlines()
    return next(int(line.split()[1]) for line in lines if line.startswith(f"{name}:"))


class Written(NamedTuple):
    """Bytes, or bytes for each byte of a value."""

    # What the block device has received from all processes, with the file system's journal and metadata.
    device: float
    # What the server and its ended children have passed to the kernel.
    passed: float


def written_bytes(server: Server) -> Written:
    # `write_bytes` of /proc/PID/io is neither. It charges a whole folio of the page cache when one byte of it gets
    # dirty, although the file system writes only the dirty blocks.
    device = server.log.stat().st_dev
    statistics = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat")
    if not statistics.exists():
        raise SystemExit("TMPDIR must be on a file system with one block device, such as ext4 or XFS")
    sectors = int(statistics.read_text().split()[SECTORS_WRITTEN])
    return Written(sectors * SECTOR_BYTES, process_counter(server, "io", "wchar"))


def files(server: Server) -> list[Path]:
    return [Path(folder, name) for folder, _, names in os.walk(server.log.parent) for name in names]


class Values:
    """Writes numbered, incompressible values, and remembers their checksums."""

    def __init__(self, server: Server, shape: str) -> None:
        self.server, self.shape = server, shape
        self.random = random.Random(1)
        self.checksums: dict[int, int] = {}
        self.popped = 0

    def write_commands(self, number: int) -> Iterator[Command]:
        name, value = f"key:{number:012}", self.random.randbytes(VALUE_BYTES)
        if self.shape == "strings":
            yield "SET", name, value
        elif self.shape == "hash":
            yield "HSET", "all", name, value
        else:
            yield "RPUSH", "all", value
            # An update of a queue adds a value at its end, and drops the oldest.
            if number < len(self.checksums):
                yield "LTRIM", "all", 1, -1
                number = self.popped + len(self.checksums)
                del self.checksums[self.popped]
                self.popped += 1
        self.checksums[number] = zlib.crc32(value)

    def write(self, numbers: Sequence[int]) -> Written:
        """Writes these values. Returns the bytes that the server has written for each of their bytes."""
        before = written_bytes(self.server)
        for count, start in enumerate(range(0, len(numbers), PIPELINE), 1):
            pipeline = numbers[start : start + PIPELINE]
            self.server.send_all(command for number in pipeline for command in self.write_commands(number))
            if count % PIPELINES_BETWEEN_RESTS == 0:
                wait_until_idle()
        wait_until_idle(quiet=1.5)
        # The server may have left dirty pages after the sync with which that wait began.
        os.sync()
        after, values = written_bytes(self.server), len(numbers) * VALUE_BYTES
        ratios = Written((after.device - before.device) / values, (after.passed - before.passed) / values)
        if min(ratios) < 1:
            raise SystemExit(f"{self.server.name} writes in a way that is not counted: {ratios}")
        return ratios

    def verify(self, number: int) -> None:
        name = f"key:{number:012}"
        reads: dict[str, Command] = {
            "strings": ("GET", name),
            "hash": ("HGET", "all", name),
            "queue": ("LINDEX", "all", number),
        }
        value = self.server.client.call(*reads[self.shape])
        if value is None or zlib.crc32(value) != self.checksums[self.popped + number]:
            raise SystemExit(f"{self.server.name}: value {number} is wrong after the restart")


def restart_seconds(server: Server) -> float:
    """Kills the server, drops its files from the page cache, and times its start up to the first read."""
    wait_until_idle()
    server.kill()
    for path in files(server):
        with path.open("rb") as file:
            os.fsync(file.fileno())
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
    began = time.monotonic()
    server.start()
    server.wait_until(lambda: server.client.call("GET", "absent") is None)
    return time.monotonic() - began


def amplification(contestant: Contestant, row: Row, data_mb: int, update_mb: int) -> dict[str, str]:
    with running(contestant, 1, data_mb) as server:
        values, numbers = Values(server, row.shape), range(data_mb * MB // VALUE_BYTES)
        values.write(numbers)
        hot = values.random.sample(numbers, len(numbers) * row.hot_percent // 100)
        ratios = values.write(values.random.choices(hot, k=update_mb * MB // VALUE_BYTES))
        seconds = restart_seconds(server)
        for number in hot[:5000] + values.random.choices(numbers, k=2000):
            values.verify(number)
        return {"written": f"{ratios.device:.2f}× ({ratios.passed:.2f}×)", "restart": f"{seconds:.2f} s"}


def probe(server: Server, seconds: int) -> list[float]:
    """Sends single SETs for that long. Returns their latencies in milliseconds, sorted."""
    request, latencies = server.client.pack(("SET", "probe", "v")), []
    end = time.monotonic() + seconds
    while (began := time.monotonic()) < end:
        server.client.send(request)
        server.client.receive()
        latencies.append(1000 * (time.monotonic() - began))
        time.sleep(PROBE_PAUSE)
    return sorted(latencies)


def latency(contestant: Contestant, benchmark: str, data_mb: int, seconds: int) -> dict[str, str]:
    with running(contestant, 3, data_mb) as server, ExitStack() as stack:
        keys, updates = data_mb * 1000, seconds * SETS_A_SECOND
        line = [benchmark, "-h", "127.0.0.1", "-p", str(server.port), "-q", "-t", "set", "-d", "1000"]
        fill = [*line, "-n", str(keys), "-r", str(keys), "--sequential", "-P", "32", "-c", "8"]
        subprocess.run(fill, stdout=subprocess.DEVNULL, check=True, timeout=WORK_PATIENCE)
        wait_until_idle(quiet=1.5)

        began = time.monotonic()
        update = [*line, "-n", str(updates), "-r", str(keys // 100), "--rps", str(SETS_A_SECOND)]
        load = stack.enter_context(subprocess.Popen(update, stdout=subprocess.DEVNULL))
        stack.callback(load.kill)
        latencies = probe(server, seconds)
        if load.wait(WORK_PATIENCE) != 0:
            raise SystemExit(f"the load on {server.name} has failed")
        percentiles = {"median": 0.5, "p99": 0.99, "p99.9": 0.999}
        return {
            "SETs a second": f"{updates / (time.monotonic() - began):,.0f}",
            **{name: f"{latencies[int(len(latencies) * share)]:.1f} ms" for name, share in percentiles.items()},
            "longest wait": f"{latencies[-1]:.0f} ms",
            "the leader's peak memory": f"{process_counter(server, 'status', 'VmHWM') * 1024 / MB:,.0f} MB",
        }


def print_row(label: str, cells: list[str]) -> None:
    print(f"| {label} | {' | '.join(cells)} |", flush=True)


def print_head(data_mb: int, columns: list[str]) -> None:
    print_row(f"{data_mb:,} MB of 1 KB values", columns)
    print("|---|" + "---:|" * len(columns))


def print_amplification(contestants: list[Contestant], options: argparse.Namespace) -> None:
    data_mb, measures = options.data_mb or 500, ("written", "restart")
    print_head(data_mb, [f"{measure}: {each.name}" for measure in measures for each in contestants])
    for name in options.rows:
        results = [amplification(each, ROWS[name], data_mb, options.update_mb or 2 * data_mb) for each in contestants]
        print_row(ROWS[name].label, [result[measure] for measure in measures for result in results])


def print_latency(contestants: list[Contestant], options: argparse.Namespace) -> None:
    data_mb, benchmark = options.data_mb or 2000, find_program("valkey-benchmark")
    results = [latency(each, benchmark, data_mb, options.seconds) for each in contestants]
    print_head(data_mb, [each.name for each in contestants])
    for measure in results[0]:
        print_row(measure, [result[measure] for result in results])


def find_program(name: str) -> str:
    return shutil.which(name) or sys.exit(f"{name} is missing")


def positive(text: str) -> int:
    if int(text) < 1:
        raise ValueError(text)
    return int(text)


def main() -> None:
    tables = {"amplification": print_amplification, "latency": print_latency}
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("table", choices=tables)
    parser.add_argument("--data-mb", type=positive, help="default: 500 for amplification, 2000 for latency")
    parser.add_argument("--alone", action="store_true", help="do not measure valkey-server")
    parser.add_argument("--rows", nargs="+", choices=ROWS, default=list(ROWS), help="amplification: only these rows")
    parser.add_argument("--update-mb", type=positive, help="amplification: the size of all updates")
    parser.add_argument("--seconds", type=positive, default=90, help="latency: the duration (default: 90)")
    options = parser.parse_args()
    if "NODESYNC" not in os.environ:
        parser.error("set NODESYNC to the program, such as target/release/nodesync")
    contestants = [Contestant("NodeSync", find_program(os.environ["NODESYNC"]))]
    if not options.alone:
        contestants.append(Contestant("Valkey", find_program("valkey-server")))
    tables[options.table](contestants, options)


if __name__ == "__main__":
    main()
