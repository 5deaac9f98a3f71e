"""Measures whether work grows with what a command does not touch, in NodeSync and in a rival.

    python3 benches/neighbours.py target/release/nodesync /path/to/redis-server [--scale 0.01] [--only ROW...]

The rival is a Redis or a Valkey. Each row gets two new servers, which sync each write and take turns. A figure is the
median of the rounds. It is the server's processor time, except for the pause, which a client measures. A rival that
lacks the command of a row leaves its cell empty. It needs Linux and redis-py.
"""

import argparse
import resource
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass
from itertools import cycle
from pathlib import Path
from statistics import median

from idle import processor_seconds, wait_until_idle
from redis import ResponseError
from search_servers import Client, Command, Server, running

# The BLOCK of an idle consumer, and the time between two expiries, in milliseconds.
POLL_MS, EXPIRY_GAP_MS = 1000, 5

# In seconds. A node removes the tombstones of expired keys at its next checkpoints, which may pause clients too.
AFTERMATH = 12

# Open files beside the connections of a row.
SPARE_FILES = 500

# Measures one round.
Round = Callable[[], float]


@dataclass(frozen=True)
class Load:
    """One server in one row."""

    server: Server
    # The number of keys, clients, scripts or indexes that the measured commands do not touch.
    count: int
    # The length of a round.
    seconds: float
    # Closes the row's connections.
    cleanup: ExitStack

    def connect(self) -> Client:
        return self.cleanup.enter_context(closing(Client(self.server.port)))

    def processor_time(self) -> float:
        return processor_seconds(self.server.processes[-1].pid)

    def percent_of_core(self, work: Callable[[], object]) -> float:
        """The share of a core that the server uses while `work` is repeated for a round."""
        before, began = self.processor_time(), time.monotonic()
        while time.monotonic() < began + self.seconds:
            work()
        return (self.processor_time() - before) / (time.monotonic() - began) * 100

    def micros(self, commands: Iterator[Command], pause: float = 0) -> float:
        """The processor time of one command, with the background work that it causes. They arrive one by one."""
        before, began, count = self.processor_time(), time.monotonic(), 0
        while time.monotonic() < began + self.seconds:
            self.server.client.call(*next(commands))
            count += 1
            if pause:
                time.sleep(pause)
        return (self.processor_time() - before) / count * 1e6

    def info(self, section: str, field: str) -> int:
        text: bytes = self.server.client.call("INFO", section)
        return int(text.partition(f"\n{field}:".encode())[2].split()[0])


def idle_consumers(load: Load) -> Round:
    load.server.client.call("XGROUP", "CREATE", "jobs", "workers", "$", "MKSTREAM")
    polls = []
    for number in range(load.count):
        client = load.connect()
        poll = ["XREADGROUP", "GROUP", "workers", f"worker:{number}", "BLOCK", str(POLL_MS), "STREAMS", "jobs", ">"]
        polls.append((client, client.pack(poll)))

    def measure() -> float:
        # Real consumers do not poll in step, so their polls cannot share a sync.
        for client, poll in polls:
            client.send(poll)
            time.sleep(POLL_MS / 1000 / len(polls))
        turns = cycle(polls)

        def poll_again() -> None:
            client, poll = next(turns)
            client.receive()
            client.send(poll)

        percent = load.percent_of_core(poll_again)
        for client, _ in polls:
            client.receive()
        return percent

    return measure


def expiries(load: Load, prefix: str) -> Round:
    load.server.send_all(["SET", f"{prefix}:{number}", "v", "EX", 99_999] for number in range(load.count))

    def measure() -> float:
        soon = range(int(load.seconds * 1000) // EXPIRY_GAP_MS)
        load.server.send_all(["SET", f"{prefix}:soon:{n}", "v", "PX", 100 + n * EXPIRY_GAP_MS] for n in soon)
        return load.percent_of_core(lambda: time.sleep(load.seconds))

    return measure


def claims(load: Load) -> Round:
    server = load.server
    server.client.call("XGROUP", "CREATE", "jobs", "workers", "$", "MKSTREAM")
    claim: Command = ["XREADGROUP", "GROUP", "workers", "two", "COUNT", 10, "CLAIM", 3_600_000, "STREAMS", "jobs", ">"]
    # A rival without CLAIM fails here, before the long part.
    server.client.call(*claim)
    server.send_all(["XADD", "jobs", "*", "n", number] for number in range(load.count))
    while server.client.call("XREADGROUP", "GROUP", "workers", "one", "COUNT", 10_000, "STREAMS", "jobs", ">"):
        pass
    return lambda: load.micros(cycle([claim]))


def scripts(load: Load) -> Round:
    load.server.send_all(["SCRIPT", "LOAD", f"return {number}"] for number in range(load.count))
    digest = load.server.client.call("SCRIPT", "LOAD", f"return {load.count // 2}")
    return lambda: load.micros(cycle([["EVALSHA", digest, 0]]))


def indexed_writes(load: Load) -> Round:
    schema = ["SCHEMA", "t", "TEXT"]
    load.server.send_all(["FT.CREATE", f"i{n}", "PREFIX", 1, f"t{n}:", *schema] for n in range(load.count))
    writes: list[Command] = [["HSET", f"t0:{number}", "t", "word"] for number in range(500)]
    # With the pause each write wakes the thread that indexes.
    return lambda: load.micros(cycle(writes), pause=0.002)


def info_beside_blocked(load: Load) -> Round:
    for _ in range(load.count):
        client = load.connect()
        client.send(client.pack(["BLPOP", "jobs", 0]))
    load.server.wait_until(lambda: load.info("clients", "blocked_clients") >= load.count)
    return lambda: load.micros(cycle([["INFO"]]))


def mass_expiry(load: Load) -> Round:
    """The longest wait of a client that reads and writes another key, in milliseconds."""
    server = load.server

    def fill(*expiry: str | int) -> None:
        server.send_all(["SET", f"session:{number}", "v", *expiry] for number in range(load.count))

    # The keys must all be written before they expire, so time a fill first.
    began = time.monotonic()
    fill()
    lead = 1.5 * (time.monotonic() - began) + 2

    def measure() -> float:
        expiry = time.time() + lead
        fill("PXAT", int(expiry * 1000))
        if time.time() > expiry:
            raise SystemExit(f"{server.name}: the keys have expired while they were written")
        time.sleep(max(expiry - time.time() - 0.1, 0))
        longest, last_seen = 0.0, time.monotonic()
        while time.monotonic() < last_seen + AFTERMATH:
            for command in ["SET", "other", "v"], ["GET", "other"], ["DBSIZE"]:
                sent = time.monotonic()
                reply = server.client.call(*command)
                longest = max(longest, time.monotonic() - sent)
            if reply > 1:
                last_seen = time.monotonic()
            time.sleep(0.001)
        return longest * 1000

    return measure


@dataclass(frozen=True)
class Row:
    title: str
    # The count at the scale 1.
    count: int
    prepare: Callable[[Load], Round]


ROWS = {
    "consumers": Row("% of a core: {:,} idle `XREADGROUP` consumers", 1000, idle_consumers),
    "untagged": Row("% of a core: 200 expiries a second beside {:,} keys", 200_000, lambda it: expiries(it, "app")),
    "tagged": Row("% of a core: the same, with {:,} keys in one slot", 200_000, lambda it: expiries(it, "{app}")),
    "claim": Row("µs: `XREADGROUP CLAIM` beside {:,} pending entries", 1_000_000, claims),
    "scripts": Row("µs: `EVALSHA` among {:,} scripts", 10_000, scripts),
    "index": Row("µs: `HSET` with {:,} index", 1, indexed_writes),
    "indexes": Row("µs: `HSET` with {:,} indexes on different prefixes", 1000, indexed_writes),
    "info": Row("µs: `INFO` beside {:,} blocked clients", 10_000, info_beside_blocked),
    "pause": Row("ms: longest wait of a client while {:,} keys expire", 1_000_000, mass_expiry),
}


@contextmanager
def servers_for(arguments: argparse.Namespace) -> Iterator[list[Server]]:
    clients_max = resource.getrlimit(resource.RLIMIT_NOFILE)[0] - SPARE_FILES
    flags = ["--maxclients", str(clients_max)]
    with running(arguments.nodesync, arguments.rival, arguments.dir, flags=flags) as servers:
        servers[1].client.call("CONFIG", "SET", "maxclients", clients_max)
        yield servers


def compare(row: Row, arguments: argparse.Namespace) -> None:
    count = max(round(row.count * arguments.scale), 1)
    with servers_for(arguments) as (ours, theirs), ExitStack() as cleanup:
        rounds = [row.prepare(Load(ours, count, arguments.seconds, cleanup))]
        try:
            rounds.append(row.prepare(Load(theirs, count, arguments.seconds, cleanup)))
        except ResponseError as error:
            if not str(error).startswith(("unknown command", "syntax error")):
                raise
        figures: list[list[float]] = [[] for _ in rounds]
        for _ in range(arguments.rounds):
            for measure, own in zip(rounds, figures, strict=True):
                wait_until_idle()
                own.append(measure())
    cells = [f"{median(own):,.1f}" for own in figures] + [""]
    print(f"| {row.title.format(count)} | {cells[0]} | {cells[1]} |", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("nodesync")
    parser.add_argument("rival")
    parser.add_argument("--scale", type=float, default=1, help="multiplies the number of keys, clients and so on")
    parser.add_argument("--only", nargs="+", choices=ROWS, default=list(ROWS), metavar="ROW", help=", ".join(ROWS))
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=float, default=4, help="the length of a round")
    parser.add_argument("--dir", type=Path, default=Path(tempfile.gettempdir()), help="the parent of the data")
    arguments = parser.parse_args()
    # The servers inherit the limit.
    files_max = min(resource.getrlimit(resource.RLIMIT_NOFILE)[1], 1 << 16)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    # This process holds the blocked clients of both servers at once.
    files_needed = 2 * round(ROWS["info"].count * arguments.scale) + SPARE_FILES
    if "info" in arguments.only and files_needed > files_max:
        parser.error(f"the row info needs {files_needed} open files, and may have {files_max}: lower --scale")
    print("| | NodeSync | rival |\n|---|---:|---:|")
    for name in arguments.only:
        compare(ROWS[name], arguments)


if __name__ == "__main__":
    main()
