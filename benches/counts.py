"""Counts the work of the leader of three nodes for each request, in two programs. Prints a Markdown table, and fails
if the first program needs more than the second. `counts.sh` builds both.

Noise hides a loss of some percent in any time, but these counts repeat:

- The clients work in lock step: all send their requests, and then all read their replies.
- All processes share one core, and no thread preempts another when it wakes. So the leader finds the same requests in
  each of its turns, and makes the same batches.
- With real-time priority, as root has it, no other program delays them. A delay would let more timers fire.
- The data lie in memory, so no thread waits for a disk.
- The programs take turns. Each count is the median of several blocks, less the work of an idle leader in that time.

Callgrind counts instructions, system calls and allocations. It runs one thread at a time, so wake-ups and log entries
come from a second run without it.
"""

import argparse
import hashlib
import os
import re
import socket
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from itertools import cycle, islice, product
from pathlib import Path
from statistics import median
from typing import NamedTuple

# A count may exceed that of the baseline by this fraction, or by this amount, whichever is more.
TOLERANCES = {
    "instructions": (0.03, 0.0),
    "system calls": (0.05, 0.25),
    "allocations": (0.02, 0.25),
    "wake-ups": (0.05, 0.05),
    "entries": (0.05, 0.005),
}

KEYS = 256
BLOCKS = 3

# In seconds.
PATIENCE = 120
IDLE_TIME = 1

# Rare heartbeats keep an idle leader cheap, and no follower suspects a leader that callgrind slows.
NODE_FLAGS = "--io-loops 1 --heartbeat-interval 1000 --election-timeout 5000 --maxmemory 1gb"
CALLGRIND = "valgrind --quiet --tool=callgrind --collect-systime=yes --compress-strings=no --compress-pos=no"

# The functions of mimalloc and of the C library that allocate. Their calls of each other do not count.
ALLOCATOR = re.compile(r"_?mi_\w*alloc\w*|(m|c|re)alloc")

LIMITER = """local count = redis.call('INCR', KEYS[1])
if count == 1 then redis.call('PEXPIRE', KEYS[1], 3600000) end
return {count, redis.call('PTTL', KEYS[1])}"""

SHORT, LONG = "x" * 64, "x" * 1024


class Load(NamedTuple):
    # In commands, `{}` stands for the numbers below KEYS, in a scattered order.
    command: str
    # Writes the data, once for each number.
    preparation: str | None = None


LOADS = {
    "GET, 1 KB": Load("GET string:{}", f"SET string:{{}} {LONG}"),
    "SET, 1 KB": Load(f"SET string:{{}} {LONG}"),
    "HSET": Load(f"HSET hash:{{}} field {SHORT}"),
    "SET with an expiry": Load(f"SET session:{{}} {SHORT} EX 3600"),
    "INCR": Load("INCR counter"),
    "script": Load(f"EVALSHA {hashlib.sha1(LIMITER.encode()).hexdigest()} 1 limit"),
    # The filter is full. A refused item must not search the same buckets many times.
    "CF.INSERT": Load("CF.INSERT filter ITEMS item:{}", "CF.INSERT filter ITEMS a:{} b:{} c:{}"),
    # All numbers stay in the buffer, which a read must not sort again.
    "TDIGEST.QUANTILE": Load("TDIGEST.QUANTILE digest 0.5", "TDIGEST.ADD digest {} {}.25 {}.5 {}.75"),
}

SETUP = [
    # The memory of valgrind looks like fragmentation.
    ["CONFIG", "SET", "activedefrag", "no"],
    ["SCRIPT", "LOAD", LIMITER],
    ["CF.RESERVE", "filter", "510", "BUCKETSIZE", "255", "EXPANSION", "0"],
    ["TDIGEST.CREATE", "digest", "COMPRESSION", "1000"],
]


class Crowd(NamedTuple):
    clients: int
    pipeline: int
    # The requests of one block. Their work must dwarf that of the node's timers.
    requests: int


# Under callgrind more scripts would exceed the time of one round, and so the clock would decide their batches.
CROWDS = {"1 client": Crowd(1, 1, 512), "8 clients": Crowd(8, 1, 1024), "pipeline 8": Crowd(1, 8, 1024)}

# Sends one request for each key.
PREPARING = Crowd(8, 1, KEYS)


class Count(NamedTuple):
    load: str
    crowd: str
    kind: str


# A count for one request, in the program and in the baseline.
Figures = tuple[Count, float, float]


def encode(words: list[str]) -> bytes:
    return (f"*{len(words)}\r\n" + "".join(f"${len(word)}\r\n{word}\r\n" for word in words)).encode()


class Client:
    def __init__(self, port: int) -> None:
        self.socket = socket.create_connection(("127.0.0.1", port), PATIENCE)
        self.input = self.socket.makefile("rb")

    def receive(self) -> bytes:
        """Reads one reply, and returns its strings. An error reply is an exception."""
        line = self.input.readline()
        if line[:1] in (b"", b"-"):
            raise ConnectionError(line.decode() or "the node has closed the connection")
        if line[:1] == b"*":
            return b"".join(self.receive() for _ in range(int(line[1:])))
        return self.input.read(int(line[1:]) + 2) if line[:1] == b"$" and line[1:2] != b"-" else line

    def call(self, words: list[str]) -> bytes:
        self.socket.sendall(encode(words))
        return self.receive()


class Leader(NamedTuple):
    pid: int
    clients: list[Client]
    folder: Path
    # The sums of callgrind's dumps.
    dumped: Counter[str]


def send_block(crowd: Crowd, command: str, leader: Leader) -> None:
    requests = cycle([encode(command.replace("{}", str(at * 101 % KEYS)).split()) for at in range(KEYS)])
    clients = leader.clients[: crowd.clients]
    for _ in range(crowd.requests // (crowd.clients * crowd.pipeline)):
        for client in clients:
            client.socket.sendall(b"".join(islice(requests, crowd.pipeline)))
        for client in clients:
            for _ in range(crowd.pipeline):
                client.receive()


def await_leader(port: int, processes: list[subprocess.Popen[bytes]]) -> Client | None:
    deadline = time.monotonic() + PATIENCE
    while time.monotonic() < deadline and all(process.poll() is None for process in processes):
        with suppress(ConnectionError):
            client = Client(port)
            # A new cluster refuses a filter until its nodes have agreed on their feature level.
            if b"raft_role:leader" in client.call(["INFO", "all"]) and client.call(["CF.ADD", "ready", "item"]):
                return client
        time.sleep(0.2)
    return None


@contextmanager
def running(program: str, wrapper: list[str]) -> Iterator[Leader]:
    """Runs three nodes. The one with the highest port leads, and runs inside of the wrapper."""
    with tempfile.TemporaryDirectory(dir="/dev/shm") as folder, ExitStack() as stack:
        with ExitStack() as listeners:
            ports = sorted(
                listeners.enter_context(socket.create_server(("127.0.0.1", 0))).getsockname()[1] for _ in range(3)
            )
        processes, log = [], stack.enter_context(Path(folder, "log").open("a"))
        for port in ports:
            peers = [f"127.0.0.1:{other}" for other in ports if other != port]
            line = [os.path.abspath(program), str(port), *peers, "--dir", str(port), *NODE_FLAGS.split()]
            process = subprocess.Popen([*wrapper, *line] if port == ports[-1] else line, cwd=folder, stderr=log)
            processes.append(stack.enter_context(process))
            stack.callback(process.kill)
        first = await_leader(ports[-1], processes)
        if first is None:
            raise SystemExit(f"the cluster has not started:\n{Path(log.name).read_text()}")
        for command in SETUP:
            first.call(command)
        others = [Client(ports[-1]) for _ in range(max(CROWDS.values()).clients - 1)]
        # Otherwise the work of their admission would count as that of an idle leader.
        for client in others:
            client.call(["PING"])
        yield Leader(processes[-1].pid, [first, *others], Path(folder), Counter())


def native_totals(leader: Leader) -> Counter[str]:
    """The wake-ups and the entries so far. A thread that gives up its core by itself must be woken later."""
    info = leader.clients[0].call(["INFO", "raft"]).decode()
    totals = Counter(entries=int(info.split("raft_last_index:")[1].split()[0]))
    for status in Path(f"/proc/{leader.pid}/task").glob("*/status"):
        totals["wake-ups"] += int(status.read_text().split("\nvoluntary_ctxt_switches:")[1].split()[0])
    return totals


def callgrind_totals(leader: Leader) -> Counter[str]:
    """The instructions, system calls and allocations so far. Each dump has those since the one before it."""
    subprocess.run(["vgdb", f"--pid={leader.pid}", "dump"], check=True, capture_output=True, timeout=PATIENCE)
    for dump in leader.folder.glob("callgrind.out.*.*"):
        function, callee = "", ""
        lines = iter(dump.read_text().splitlines())
        for line in lines:
            kind, _, value = line.partition("=")
            if kind == "fn":
                function = value
            elif kind == "cfn":
                callee = value
            elif kind == "calls":
                if ALLOCATOR.fullmatch(callee) and not function.startswith(("mi_", "_mi_")):
                    leader.dumped["allocations"] += int(value.split()[0])
                # The next line repeats the costs of the callee.
                next(lines)
            elif line[:1].isdigit():
                _, instructions, system_calls, *_ = *line.split(), "0", "0"
                leader.dumped["instructions"] += int(instructions)
                # Only under valgrind does a look at the clock enter the kernel.
                if "clock_gettime" not in function:
                    leader.dumped["system calls"] += int(system_calls)
        dump.unlink()
    if not leader.dumped["allocations"]:
        raise SystemExit("callgrind sees no allocator: the program needs its symbols")
    return leader.dumped.copy()


def count_rows(leaders: list[Leader], totals: Callable[[Leader], Counter[str]], loads: list[str]) -> Iterator[Figures]:
    def count(leader: Leader, work: Callable[[Leader], None]) -> tuple[Counter[str], float]:
        before, began = totals(leader), time.monotonic()
        work(leader)
        return totals(leader) - before, time.monotonic() - began

    def count_in_turn(work: Callable[[Leader], None]) -> Iterator[Sequence[tuple[Counter[str], float]]]:
        """The counts and the seconds of each leader's blocks."""
        return zip(*([count(leader, work) for leader in leaders] for _ in range(BLOCKS)), strict=True)

    kinds = list(totals(leaders[0]))
    idle = list(count_in_turn(lambda _: time.sleep(IDLE_TIME)))
    for name in loads:
        command, preparation = LOADS[name]
        # The first requests create the keys, and let buffers grow.
        for leader, earlier in product(leaders, filter(None, [preparation, command])):
            send_block(PREPARING, earlier, leader)
        for label, crowd in CROWDS.items():
            busy = list(count_in_turn(partial(send_block, crowd, command)))
            for kind in kinds:
                rates = [median(counts[kind] / took for counts, took in blocks) for blocks in idle]
                ours, theirs = (
                    median(counts[kind] - rate * took for counts, took in blocks) / crowd.requests
                    for blocks, rate in zip(busy, rates, strict=True)
                )
                yield Count(name, label, kind), ours, theirs


def compare(programs: list[str], loads: list[str]) -> set[Count]:
    """Prints the table. Returns the counts that have risen."""
    cells, risen = {}, set()
    for wrapper, totals in ([], native_totals), (CALLGRIND.split(), callgrind_totals):
        with ExitStack() as stack:
            leaders = [stack.enter_context(running(program, wrapper)) for program in programs]
            for count, ours, theirs in count_rows(leaders, totals, loads):
                (fraction, amount), decimals = TOLERANCES[count.kind], 0 if count.kind == "instructions" else 2
                cells[count] = f"{max(0, ours):,.{decimals}f} ({max(0, theirs):,.{decimals}f})"
                if ours > theirs + max(theirs * fraction, amount):
                    risen.add(count)
    print(f"| for each request (the baseline's) | {' | '.join(TOLERANCES)} |\n|---|{'---:|' * len(TOLERANCES)}")
    for load, crowd in product(loads, CROWDS):
        print(f"| {load}, {crowd} | {' | '.join(cells[Count(load, crowd, kind)] for kind in TOLERANCES)} |", flush=True)
    return risen


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program")
    parser.add_argument("baseline")
    parser.add_argument("words", nargs="*", default=[""], help="only the loads with one of these words")
    options = parser.parse_args()
    loads = [name for name in LOADS if any(word in name for word in options.words)]
    if not loads:
        parser.error(f"the loads are: {'; '.join(LOADS)}")
    # The nodes inherit these settings.
    os.sched_setaffinity(0, [max(os.sched_getaffinity(0))])
    try:
        os.sched_setscheduler(0, os.SCHED_FIFO, os.sched_param(1))
    except PermissionError:
        print("Without real-time priority, other programs disturb the counts. Keep the machine idle.", file=sys.stderr)
        os.sched_setscheduler(0, os.SCHED_BATCH, os.sched_param(0))
    programs = [options.program, options.baseline]
    if risen := compare(programs, loads):
        # A real rise repeats, but an unlucky turn of the scheduler does not.
        print("\nThe loads with a rise, once more:\n")
        suspects = {count.load for count in risen}
        risen &= compare(programs, [name for name in loads if name in suspects])
    if risen:
        raise SystemExit("\n".join(["These counts exceed those of the baseline:", *map(", ".join, sorted(risen))]))


if __name__ == "__main__":
    main()
