"""Compares the time series of NodeSync with those of a Redis: memory, TS.MADD and ranges.

    python3 benches/time_series.py target/release/nodesync /path/to/redis-server

The second program must have the commands of time series. Both servers sync each write. All times are processor times
of the server, or of the leader with `--nodes 3`. It needs Linux and redis-py.
"""

import argparse
import random
import tempfile
from collections.abc import Callable, Iterable, Iterator
from itertools import islice
from pathlib import Path

from idle import processor_seconds, wait_until_idle
from search_servers import Command, Server, running

START_MS, STEP_MS = 1_700_000_000_000, 1000

# The samples of one TS.MADD, and the commands that are under way at once.
MADD_SAMPLES, PIPELINE = 100, 20

# Each makes the next value from the previous one.
Walk = Callable[[float], float]
WALKS: dict[str, Walk] = {
    "gauge with two decimals": lambda value: round(value + random.uniform(-0.5, 0.5), 2),
    "counter": lambda value: value + random.randrange(100),
    "constant": lambda value: value,
    "random doubles": lambda _: random.random(),
}
GAUGE = "gauge with two decimals"

QUERIES = ["avg 60000", "avg 3600000", "max 86400000", "std.p 3600000", "twa 3600000"]


def seconds_of(server: Server) -> float:
    return processor_seconds(server.processes[-1].pid)


def madds(keys: list[str], first: int, rounds: int, walk: Walk) -> Iterator[Command]:
    """Commands that add one sample to each key in each round."""

    def words() -> Iterator[str]:
        values = dict.fromkeys(keys, 500.0)
        for number in range(first, first + rounds):
            timestamp = str(START_MS + number * STEP_MS)
            for key in keys:
                values[key] = walk(values[key])
                yield from (key, timestamp, repr(values[key]))

    remaining = words()
    while batch := list(islice(remaining, 3 * MADD_SAMPLES)):
        yield ["TS.MADD", *batch]


def pack(command: Command) -> bytes:
    """Several times as fast as the library, for words of ASCII."""
    return (f"*{len(command)}\r\n" + "".join([f"${len(word)}\r\n{word}\r\n" for word in map(str, command)])).encode()


def measure(servers: list[Server], commands: Iterable[Command], depth: int = PIPELINE) -> list[float]:
    """The processor seconds of each server. They take turns, so that other load on the machine hits them alike."""
    wait_until_idle()
    before, remaining = [seconds_of(server) for server in servers], map(pack, commands)
    while batch := list(islice(remaining, depth)):
        for server in servers:
            server.client.send(b"".join(batch))
            for _ in batch:
                if isinstance(first := server.client.receive()[0], Exception):
                    raise first
    return [seconds_of(server) - start for server, start in zip(servers, before, strict=True)]


def report(title: str, figures: list[float], factor: float) -> None:
    ours, theirs = (figure * factor for figure in figures)
    print(f"| {title} | {ours:.2f} | {theirs:.2f} | {ours / theirs:.2f} |", flush=True)


def fill(servers: list[Server], key: str, samples: int, walk: Walk) -> list[float]:
    for server in servers:
        server.client.call("TS.CREATE", key, "LABELS", "unit", "celsius", "room", "hall")
    return measure(servers, madds([key], 0, samples, walk))


def compare(servers: list[Server], samples: int) -> None:
    print("| | NodeSync | Redis alone | ratio |\n|---|---:|---:|---:|")
    for name, walk in WALKS.items():
        count = samples if name == GAUGE else samples // 10
        seconds = fill(servers, name, count, walk)
        report(f"bytes a sample: {name}", [it.client.call("MEMORY", "USAGE", name) for it in servers], 1 / count)
        if name == GAUGE:
            report("µs a sample: `TS.MADD` to one series", seconds, 1e6 / count)
    for length in 1, 20_000:
        fill(servers, f"model:{length}", length, WALKS[GAUGE])
        keys, rounds = [f"sensor:{length}:{number}" for number in range(1000)], max(samples // 5000, 1)
        for server in servers:
            payload = server.client.call("DUMP", f"model:{length}")
            server.send_all(["RESTORE", key, 0, payload] for key in keys)
        seconds = measure(servers, madds(keys, length, rounds, WALKS[GAUGE]))
        report(f"µs a sample: `TS.MADD` to 1,000 series of {length:,}", seconds, 1e6 / rounds / len(keys))
    for query in QUERIES:
        command = ["TS.RANGE", GAUGE, "-", "+", "AGGREGATION", *query.split()]
        report(f"ms: `AGGREGATION {query}` of {samples:,}", measure(servers, [command] * 5, depth=1), 1e3 / 5)
    command = ["TS.RANGE", GAUGE, "-", "+", "COUNT", "10000"]
    report("ms: `TS.RANGE` of 10,000 samples", measure(servers, [command] * 10, depth=1), 1e3 / 10)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("nodesync")
    parser.add_argument("redis")
    parser.add_argument("--samples", type=int, default=1_000_000, help="the length of the longest series")
    parser.add_argument("--nodes", type=int, default=1)
    parser.add_argument("--dir", type=Path, default=Path(tempfile.gettempdir()), help="the parent of the data")
    arguments = parser.parse_args()
    random.seed(1)
    with running(arguments.nodesync, arguments.redis, arguments.dir, arguments.nodes) as servers:
        compare(servers, arguments.samples)


if __name__ == "__main__":
    main()
