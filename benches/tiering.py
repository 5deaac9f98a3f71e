"""Measures a node with more data than memory. Prints a Markdown table.

strings: one node with tiering, one without, and Kvrocks get the same values of 4 KB, and then the same
loads in turn. All sync each write. NodeSync bypasses the page cache. Kvrocks needs it, so `--cgroup`
bounds its memory and its cache together. Before each load, all get the same number of its requests.

queues: a list and a stream are filled and drained, with tiering and without.

catch-up: a follower returns after 1 % of the keys have changed, and the leader's log has moved on.

NODESYNC names the program. All data lie in TMPDIR, which must be on a disk. Needs `pip install redis`.
"""

import argparse
import json
import os
import random
import socket
import string
import subprocess
import tempfile
import time
from collections import deque
from collections.abc import Iterable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from statistics import median
from typing import Any, NamedTuple

from idle import wait_until_idle
from search_servers import PATIENCE, WORK_PATIENCE, Server, free_ports
from snapshots import MB, find_program, positive, print_row, process_counter, restart_seconds

VALUE_BYTES = 4096

# Each string is compressed alone, so one random value serves all keys.
SET = "SET {key} " + "".join(random.Random(1).choices(string.ascii_letters, k=VALUE_BYTES))

# Kvrocks gets the resident memory that a node may reach.
MEMORY_FACTOR = 1.3

# In seconds: the allocator has returned freed pages by then.
PURGE_PAUSE = 6

# The elements of a queue that travel together, and the batches in flight.
BATCH, DEPTH = 256, 4

# A request, and the reply that it must get.
Exchange = tuple[bytes, bytes]


class Load(NamedTuple):
    label: str
    flags: str
    # The requests that fill a server's cache with the keys of this load.
    warm_up: int
    # Each round is cut into this many, so that a drifting machine slows all servers alike.
    parts: int = 1


class Run(NamedTuple):
    requests: int
    rate: float
    processor_seconds: float


def tiering_flags(memory_mb: int, data_mb: int) -> list[str]:
    return ["--maxmemory", f"{memory_mb}mb", "--maxdisk", f"{4 * data_mb}mb"]


def resident_flags(data_mb: int) -> list[str]:
    return ["--maxmemory", f"{3 * data_mb}mb"]


def info(server: Server, name: str) -> int:
    lines = server.client.call("INFO", "all").decode().splitlines()
    return next(int(line.partition(":")[2]) for line in lines if line.startswith(f"{name}:"))


@contextmanager
def nodes(name: str, flags: list[str], count: int = 1) -> Iterator[list[Server]]:
    """Runs an empty cluster. Its last node leads."""
    with ExitStack() as stack:
        ports, servers = free_ports(count), []
        for port in ports:
            folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
            peers = [f"127.0.0.1:{other}" for other in ports if other != port]
            line = [os.environ["NODESYNC"], str(port), *peers, "--dir", str(folder / "data"), *flags]
            servers.append(Server(name, port, [line], folder / "output"))
            stack.callback(servers[-1].kill)
            servers[-1].start()
        servers[-1].wait_until(lambda: b"raft_role:leader" in servers[-1].client.call("INFO", "raft"))
        # A new cluster raises its feature level first.
        wait_until_idle(quiet=1)
        yield servers


@contextmanager
def kvrocks(cgroup: Path, memory_mb: int) -> Iterator[Server]:
    with tempfile.TemporaryDirectory() as folder, ExitStack() as stack:
        own = cgroup / f"kvrocks-{os.getpid()}"
        own.mkdir()
        stack.callback(own.rmdir)
        limit = own / "memory.max" if (own / "memory.max").exists() else own / "memory.limit_in_bytes"
        limit.write_text(str(int(MEMORY_FACTOR * (memory_mb << 20))))
        (port,) = free_ports(1)
        settings = {
            "bind": "127.0.0.1",
            "port": port,
            "dir": folder,
            # Its blocks hold several of the equal values.
            "rocksdb.compression": "no",
            "rocksdb.write_options.sync": "yes",
            "rocksdb.block_cache_size": memory_mb // 2,
            "rocksdb.write_buffer_size": memory_mb // 8,
            "rocksdb.max_write_buffer_number": 2,
            "rocksdb.wal_ttl_seconds": 0,
            "rocksdb.wal_size_limit_mb": 0,
        }
        line = [find_program("kvrocks")]
        for setting, value in settings.items():
            line += [f"--{setting}", str(value)]
        server = Server("Kvrocks", port, [line], Path(folder) / "output")
        stack.callback(server.kill)
        server.start()
        (own / "cgroup.procs").write_text(str(server.processes[0].pid))
        server.wait_until(lambda: server.client.call("PING"))
        yield server


def bench(server: Server, flags: str, *more: str) -> tuple[int, float]:
    """Runs `nodesync bench`, always with the same names of keys. Returns its requests and its seconds."""
    # The last four digits of the seed in base 36 name the keys. A repeated seed would find them cached.
    seed = str(36**4 * random.getrandbits(32))
    line = [os.environ["NODESYNC"], "bench", "--node", str(server.port), "--keep", "--seed", seed, "--warmup", "0"]
    line += ["--consistency", "default", "--json", "-", *flags.split(), *more]
    done = subprocess.run(line, capture_output=True, text=True, timeout=WORK_PATIENCE, check=False)
    if done.returncode != 0:
        raise SystemExit(f"{server.name}: {done.stderr[-2000:]}\n{server.log.read_text()[-2000:]}")
    report: Any = json.loads(done.stdout)
    return sum(report["runs"][0]["answers"]), report["runs"][0]["seconds"]


def fill(server: Server, keys: int, command: str = SET) -> float:
    """Writes each key once, and lets the server settle. Returns the seconds of the writes."""
    # Kvrocks syncs each command of a pipeline by itself. `bench` sends this one as MSETs.
    if server.name == "Kvrocks":
        command = "SET {key} {value}"
    began = time.monotonic()
    bench(server, f"--keys {keys} --size {VALUE_BYTES} --ratio 1 --requests 1", "--preload", command)
    seconds = time.monotonic() - began
    wait_until_idle(quiet=1)
    return seconds


def peak_memory(server: Server) -> str:
    return f"{process_counter(server, 'status', 'VmHWM') >> 10:,} MB"


def print_head(title: str, columns: list[str]) -> None:
    print_row(title, columns)
    print("|---|" + "---:|" * len(columns))


def run_load(server: Server, load: Load, length: str) -> Run:
    before = server.processor_time()
    requests, seconds = bench(server, f"{load.flags} {length}", "--one-by-one", "--command", SET)
    # A snapshot or a compaction is this server's cost, and must not slow the next one.
    wait_until_idle()
    return Run(requests, requests / seconds, server.processor_time() - before)


def print_load(load: Load, servers: list[Server], options: argparse.Namespace) -> None:
    """Prints the median rates of a load that the servers get in turn. The first server has tiering."""
    for server in servers:
        run_load(server, load, f"--requests {load.warm_up}")
    before = {name: info(servers[0], name) for name in ("tiering_hits", "tiering_misses")}
    runs: dict[str, list[Run]] = {server.name: [] for server in servers}
    for number in range(options.rounds * load.parts):
        for server in servers[:: -1 if number % 2 else 1]:
            runs[server.name].append(run_load(server, load, f"--seconds {options.seconds / load.parts}"))
    hits, misses = (info(servers[0], name) - count for name, count in before.items())
    cells = []
    for own in runs.values():
        micros = 1e6 * sum(run.processor_seconds for run in own) / sum(run.requests for run in own)
        cells.append(f"{median(run.rate for run in own):,.0f}/s, {micros:.1f} µs")
    tiered, *others = runs.values()
    factors = (median(ours.rate / theirs.rate for ours, theirs in zip(tiered, other, strict=True)) for other in others)
    print_row(load.label, cells)
    print_row("… tiering has", [f"{hits / (hits + misses):.1%} hits", *(f"{it:.2f}× this rate" for it in factors)])


def heap_bytes(server: Server) -> int:
    """The resident memory of a node, without its program and its log."""
    return (process_counter(server, "status", "RssAnon") << 10) - info(server, "used_memory_log")


def restart(server: Server, rounds: int) -> tuple[float, int]:
    """Returns the median seconds of a restart, and the heap after the last one."""
    seconds = median(restart_seconds(server) for _ in range(rounds))
    time.sleep(PURGE_PAUSE)
    return seconds, heap_bytes(server)


def print_strings(options: argparse.Namespace) -> None:
    data_mb, memory_mb = options.data_mb, options.memory_mb or 512
    keys = data_mb * MB // VALUE_BYTES
    with ExitStack() as stack:
        (tiered,) = stack.enter_context(nodes("tiering", tiering_flags(memory_mb, data_mb)))
        servers = [tiered, *stack.enter_context(nodes("all in memory", resident_flags(data_mb)))]
        if options.cgroup:
            servers.append(stack.enter_context(kvrocks(options.cgroup, memory_mb)))
        print_head(f"{data_mb:,} MB in {memory_mb} MB", [server.name for server in servers])
        print_row("bulk load", [f"{data_mb / fill(server, keys):,.0f} MB/s" for server in servers])
        reads, misses = info(tiered, "cold_reads"), info(tiered, "tiering_misses")
        print_load(Load("uniform GETs", f"--keys {keys} --ratio 1", warm_up=keys // 10), servers, options)
        reads_per_miss = (info(tiered, "cold_reads") - reads) / (info(tiered, "tiering_misses") - misses)
        hot, zipf = f"--keys {keys // 100} --ratio 1", f"--keys {keys} --ratio 0.9 --distribution zipfian"
        print_load(Load("GETs of 1 % of the keys", hot, warm_up=keys // 5, parts=10), servers, options)
        print_load(Load("Zipf, 90 % reads", zipf, warm_up=keys, parts=2), servers, options)
        print_row("peak resident memory", [peak_memory(server) for server in servers])
        seconds, heap = restart(tiered, options.rounds)
        # The values in the replayed log are resident.
        heap -= (keys - info(tiered, "cold_keys")) * VALUE_BYTES
    with nodes("short values", resident_flags(data_mb)) as (short,):
        empty = heap_bytes(short)
        fill(short, keys, "SET {key} short")
        short_seconds, short_heap = restart(short, options.rounds)
    figures = {
        "disk reads for a cold GET": f"{reads_per_miss:.2f}",
        "restart": f"{seconds:.2f} s",
        "… with short values, without tiering": f"{short_seconds:.2f} s",
        "memory for a cold key": f"{(heap - empty) / keys:.0f} bytes",
        "… with a short value, without tiering": f"{(short_heap - empty) / keys:.0f} bytes",
    }
    for label, figure in figures.items():
        print_row(label, [figure] + [""] * (len(servers) - 1))


def bulk(word: bytes) -> bytes:
    return b"$%d\r\n%b\r\n" % (len(word), word)


def array(encoded: Sequence[bytes]) -> bytes:
    return b"".join([b"*%d\r\n" % len(encoded), *encoded])


def request(*words: bytes) -> bytes:
    return array([bulk(word) for word in words])


def list_batches(values: list[bytes], count: int) -> tuple[Iterable[Exchange], Iterable[Exchange]]:
    """The exchanges that fill a list, and those that drain it."""
    pushes = b"".join(request(b"RPUSH", b"queue", value) for value in values)
    lengths = (b"".join(b":%d\r\n" % (batch * BATCH + at + 1) for at in range(BATCH)) for batch in range(count))
    pops = request(b"LPOP", b"queue") * BATCH, b"".join(map(bulk, values))
    return ((pushes, replies) for replies in lengths), [pops] * count


def stream_batches(values: list[bytes], count: int) -> tuple[Iterable[Exchange], Iterable[Exchange]]:
    """The exchanges that fill a stream, and those of a consumer that reads, acknowledges and trims it."""
    adds = b"".join(request(b"XADD", b"queue", b"1-*", b"job", value) for value in values)
    fields = [request(b"job", value) for value in values]
    read = request(*(b"XREADGROUP GROUP workers one COUNT %d STREAMS queue >" % BATCH).split())

    def ids(batch: int) -> list[bytes]:
        return [b"1-%d" % (batch * BATCH + at) for at in range(BATCH)]

    def drain() -> Iterator[Exchange]:
        yield request(*b"XGROUP CREATE queue workers 0".split()), b"+OK\r\n"
        for batch in range(count):
            entries = array([b"*2\r\n" + bulk(name) + job for name, job in zip(ids(batch), fields, strict=True)])
            done = request(b"XACK", b"queue", b"workers", *ids(batch))
            done += request(b"XTRIM", b"queue", b"MINID", b"1-%d" % ((batch + 1) * BATCH))
            yield read + done, b"".join([b"*1\r\n*2\r\n", bulk(b"queue"), entries, b":%d\r\n" % BATCH * 2])

    return ((adds, b"".join(map(bulk, ids(batch)))) for batch in range(count)), drain()


def exchange(server: Server, exchanges: Iterable[Exchange]) -> float:
    """Returns the seconds of these exchanges. Parsing the replies would take longer than the server does."""
    began = time.monotonic()
    with socket.create_connection(("127.0.0.1", server.port), PATIENCE) as connection:
        awaited: deque[bytes] = deque()

        def receive() -> None:
            expected, at = awaited.popleft(), 0
            while at < len(expected):
                part = connection.recv(min(len(expected) - at, 1 << 16))
                if not part or not expected.startswith(part, at):
                    raise SystemExit(f"{server.name}: a wrong reply ends with {part[-200:]!r}")
                at += len(part)

        for requests, replies in exchanges:
            connection.sendall(requests)
            awaited.append(replies)
            if len(awaited) == DEPTH:
                receive()
        while awaited:
            receive()
    return time.monotonic() - began


def print_queues(options: argparse.Namespace) -> None:
    data_mb, memory_mb = options.data_mb, options.memory_mb or 256
    values = [random.Random(seed).randbytes(VALUE_BYTES) for seed in range(BATCH)]
    contestants = {"tiering": tiering_flags(memory_mb, data_mb), "all in memory": resident_flags(data_mb)}
    print_head(f"{data_mb:,} MB in {memory_mb} MB", ["fill", "drain", "peak resident memory"])
    for kind, batches in ("list", list_batches), ("stream", stream_batches):
        for name, flags in contestants.items():
            with nodes(name, flags) as (server,):
                rates = []
                for phase in batches(values, data_mb * MB // (BATCH * VALUE_BYTES)):
                    rates.append(f"{data_mb / exchange(server, phase):,.0f} MB/s")
                    wait_until_idle(quiet=1)
                print_row(f"{kind}, {name}", [*rates, peak_memory(server)])


def print_catch_up(options: argparse.Namespace) -> None:
    data_mb, memory_mb = options.data_mb, options.memory_mb or 512
    keys, flags = data_mb * MB // VALUE_BYTES, [*tiering_flags(memory_mb, data_mb), "--max-retained-log", "0"]
    with nodes("tiering", flags, count=3) as (follower, _, leader):
        fill(leader, keys)
        follower.wait_until(lambda: follower.client.call("DBSIZE") == keys)
        follower.kill()
        # The log of the previous snapshot stays too.
        for _ in range(3):
            last = info(leader, "raft_commit_index")
            while info(leader, "snapshot_index") <= last:
                fill(leader, keys // 100)
        before, began = info(leader, "catch_up_sent_bytes"), time.monotonic()
        follower.start()
        follower.wait_until(lambda: follower.client.call("DBSIZE") == keys)
        seconds, sent = time.monotonic() - began, info(leader, "catch_up_sent_bytes") - before
        if sent == 0:
            raise SystemExit("the follower has caught up from the log")
        print_head(f"{data_mb:,} MB in {memory_mb} MB", ["sent", "time", "peak resident memory"])
        print_row("1 % has changed", [f"{sent / (data_mb * MB):.2%}", f"{seconds:.1f} s", peak_memory(follower)])


def main() -> None:
    tables = {"strings": print_strings, "queues": print_queues, "catch-up": print_catch_up}
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("table", choices=tables)
    parser.add_argument("--data-mb", type=positive, default=5000, help="default: 5000")
    parser.add_argument("--memory-mb", type=positive, help="default: 512, and 256 for queues")
    parser.add_argument("--cgroup", type=Path, help="strings: measure kvrocks too, in a new memory cgroup below this")
    parser.add_argument("--rounds", type=positive, default=3, help="strings: the rounds of each load (default: 3)")
    parser.add_argument("--seconds", type=positive, default=5, help="strings: the time of a round (default: 5)")
    options = parser.parse_args()
    if "NODESYNC" not in os.environ:
        parser.error("set NODESYNC to the program, such as target/release/nodesync")
    tables[options.table](options)


if __name__ == "__main__":
    main()
