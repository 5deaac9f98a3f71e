"""Compares the resident memory of one node with that of a Valkey, under loads that fragment it.

    python3 benches/fragmentation.py target/release/nodesync /path/to/valkey-server deletions
    python3 benches/fragmentation.py target/release/nodesync /path/to/valkey-server cache --seconds 1800

`deletions` runs two rounds for each type, with values of 1 and 2 KB. A round writes 90 MB and deletes 95 % of them.
`cache` writes values of drifting sizes to an LRU cache whose `maxmemory` is 70 % of the limit, and keeps a few of them
hot. Valkey runs with its defaults, and without persistence. No kernel enforces the limit, so a server that would have
been killed shows a figure above it. It needs Linux and redis-py.
"""

import argparse
import math
import random
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

from redis import ResponseError
from search_servers import Command, Server, free_ports

MB = 1 << 20

ROUND_BYTES, ROUND_SIZES, SURVIVORS = 90 * MB, (1000, 2000), 0.05

# Makes the command that writes or deletes the value with a number.
Maker = Callable[[int, bytes], Command]


def delete_key(number: int, _: bytes) -> Command:
    return ["DEL", number]


def parts(value: bytes) -> list[bytes]:
    """Distinct elements of 50 bytes, which keep a collection small."""
    return [value[at : at + 50] for at in range(0, len(value), 50)]


def pairs(value: bytes) -> list[bytes | int]:
    return [word for place, part in enumerate(parts(value)) for word in (place, part)]


TYPES: dict[str, tuple[Maker, Maker]] = {
    "strings": (lambda number, value: ["SET", number, value], delete_key),
    "strings that expire": (lambda number, value: ["SET", number, value], lambda number, _: ["PEXPIRE", number, 1]),
    "lists": (lambda number, value: ["RPUSH", number, *parts(value)], delete_key),
    "hashes": (lambda number, value: ["HSET", number, *pairs(value)], delete_key),
    "sets": (lambda number, value: ["SADD", number, *parts(value)], delete_key),
    "sorted sets": (lambda number, value: ["ZADD", number, *pairs(value)], delete_key),
    "streams": (lambda number, value: ["XADD", number, "*", "field", value], delete_key),
    "fields of one hash": (lambda number, value: ["HSET", "h", number, value], lambda number, _: ["HDEL", "h", number]),
    "members of one set": (lambda _, value: ["SADD", "s", value], lambda _, value: ["SREM", "s", value]),
}

# The sizes of the cache's values, each for the time in which one server gets `maxmemory` twice.
CACHE_SIZES = (300, 700, 1500, 3000, 6000, 12000, 6000, 3000, 1500, 700)

# About the bytes of one batch of the cache's writes, and those between two looks at the size of the data.
BATCH_BYTES, DATA_SAMPLE_BYTES = 200_000, 2_000_000

# One key in this many is read again and again, until this many newer ones are.
HOT_EVERY, HOT_KEYS = 20, 20_000


@contextmanager
def running(arguments: argparse.Namespace, our_flags: list[str], their_flags: list[str]) -> Iterator[list[Server]]:
    """Runs one empty node and one empty Valkey."""
    with tempfile.TemporaryDirectory(dir=arguments.dir) as name, ExitStack() as stack:
        our_port, their_port = free_ports(2)
        our_line = [arguments.nodesync, str(our_port), "--process-memory", f"{arguments.limit_mb}mb", *our_flags]
        their_line = [arguments.valkey, "--port", str(their_port), "--bind", "127.0.0.1", "--save", "", *their_flags]
        logs = Path(stack.enter_context(tempfile.TemporaryDirectory(dir=arguments.dir)))
        ours = Server("NodeSync", our_port, [[*our_line, "--dir", name]], logs / "nodesync.log")
        theirs = Server("Valkey", their_port, [[*their_line, "--dir", name]], logs / "valkey.log")
        for server in ours, theirs:
            stack.callback(server.kill)
            server.start()
        ours.wait_until(lambda: ours.client.call("SET", "ready", 1))
        theirs.wait_until(lambda: theirs.client.call("SET", "ready", 1))
        yield [ours, theirs]


def anonymous_mb(server: Server) -> float:
    """The resident memory without the program's own pages, which the kernel can drop."""
    status = Path(f"/proc/{server.processes[-1].pid}/status").read_text()
    return int(status.partition("RssAnon:")[2].split()[0]) / 1024


def data_mb(server: Server) -> float:
    info: bytes = server.client.call("INFO", "memory")
    return int(info.partition(b"used_memory_dataset:")[2].split()[0]) / MB


def deletions(arguments: argparse.Namespace) -> None:
    print(f"| MB after {arguments.wait} s | NodeSync | Valkey | ratio |\n|---|---:|---:|---:|")
    for name in arguments.types or TYPES:
        write, delete = TYPES[name]
        # No write may be refused. Some types count more than their bytes, and Valkey gives each stream 4 KB.
        with running(arguments, ["--maxmemory", str(arguments.limit_mb * MB * 3 // 4)], []) as servers:
            for size in ROUND_SIZES:
                numbers = range(size * MB, size * MB + ROUND_BYTES // (size + 100))
                values = [(number, random.randbytes(size)) for number in numbers]
                deleted = [it for it in values if random.random() >= SURVIVORS]
                for server in servers:
                    server.send_all(write(*it) for it in values)
                    server.send_all(delete(*it) for it in deleted)
            time.sleep(arguments.wait)
            ours, theirs = map(anonymous_mb, servers)
            print(f"| {name} | {ours:.0f} | {theirs:.0f} | {ours / theirs:.2f} |", flush=True)


def cache_batches(maxmemory: int) -> Iterator[list[Command]]:
    """Batches of writes, each with reads of the hot keys in turn."""
    number = read = 0
    while True:
        for size in CACHE_SIZES:
            count, value = BATCH_BYTES // size, random.randbytes(2 * size)
            for _ in range(2 * maxmemory // BATCH_BYTES):
                lengths = (random.randrange(size * 3 // 4, size * 5 // 4) for _ in range(count))
                batch: list[Command] = [["SET", number + at, value[:length]] for at, length in enumerate(lengths)]
                number += count
                newest, hot = number - number % HOT_EVERY, min(HOT_KEYS, number // HOT_EVERY + 1)
                batch += (["TOUCH", newest - (read + at) % hot * HOT_EVERY] for at in range(count))
                read += count
                yield batch


def refusals(server: Server, batch: list[Command]) -> int:
    server.client.send(b"".join(map(server.client.pack, batch)))
    answered = 0
    for _ in batch:
        with suppress(ResponseError):
            server.client.receive()
            answered += 1
    return len(batch) - answered


def cache(arguments: argparse.Namespace) -> None:
    maxmemory = arguments.limit_mb * MB * 7 // 10
    flags = ["--maxmemory", str(maxmemory), "--maxmemory-policy", "allkeys-lru"]
    print("| until second | GB written | NodeSync: peak MB | least data MB | refused | Valkey: peak MB |")
    print("|---:|---:|---:|---:|---:|---:|")
    with running(arguments, flags, flags) as servers:
        batches, begun, written = cache_batches(maxmemory), time.monotonic(), 0
        for row in range(1, 7):
            peaks, refused, end = [0.0, 0.0], 0, arguments.seconds * row / 6
            # A node could also stay below its limit by evicting too much.
            least_data = math.inf
            while time.monotonic() < begun + end:
                batch = next(batches)
                refused += refusals(servers[0], batch)
                refusals(servers[1], batch)
                written += BATCH_BYTES
                peaks = [max(peak, anonymous_mb(server)) for peak, server in zip(peaks, servers, strict=True)]
                if written >= maxmemory and written % DATA_SAMPLE_BYTES == 0:
                    least_data = min(least_data, data_mb(servers[0]))
            ours = f"{peaks[0]:.0f} | {least_data:.0f} | {refused}"
            print(f"| {end:.0f} | {written / 1e9:.1f} | {ours} | {peaks[1]:.0f} |", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("nodesync")
    parser.add_argument("valkey")
    parser.add_argument("load", choices=["deletions", "cache"])
    parser.add_argument("--limit-mb", type=int, default=256, help="the memory that each process may use")
    parser.add_argument("--types", nargs="+", choices=TYPES, help="the rows of `deletions`")
    parser.add_argument("--wait", type=int, default=30, help="the seconds between the last deletion and a measurement")
    parser.add_argument("--seconds", type=int, default=1800, help="the duration of `cache`")
    parser.add_argument("--dir", type=Path, default=Path(tempfile.gettempdir()), help="the parent of the data")
    arguments = parser.parse_args()
    random.seed(1)
    {"deletions": deletions, "cache": cache}[arguments.load](arguments)


if __name__ == "__main__":
    main()
