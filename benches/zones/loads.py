"""The rows of the table."""

import statistics
import subprocess
import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack, closing
from dataclasses import dataclass
from pathlib import Path

from zones import PATIENCE, Address, Client, Command, Failure, call, encode, spawn

LIMITER = """local count = redis.call('INCR', KEYS[1])
if count == 1 then redis.call('PEXPIRE', KEYS[1], 600000) end
return count"""

# Of two groups, that of the clients owns the tag {a}, and the other one {b}.
VALUE, BACKGROUND, COUNTER, QUEUE = "{a}value", "{a}background", "{b}counter", "{b}"

SET, GET, INCR, SCRIPT = ("SET", VALUE, "v"), ("GET", VALUE), ("INCR", COUNTER), ("EVAL", LIMITER, "1", COUNTER)

CLIENTS_IN_ZONE = 20

# After this many writes, the writers of all zones have connected.
WARM_UP_WRITES = 2000


@dataclass
class Load:
    """The clients of one system."""

    # The server of the clients in each zone. The first zone has no leader.
    addresses: Sequence[Address]
    # redis-benchmark or valkey-benchmark.
    generator: str
    # The measured time of a rate. A latency takes a tenth of it.
    seconds: float

    def latency_ms(self, pipeline: Sequence[Command]) -> float:
        request, times = b"".join(map(encode, pipeline)), list[float]()
        with closing(Client(self.addresses[0])) as client:
            while len(times) < 3 or sum(times) < self.seconds / 10:
                began = time.perf_counter()
                client.socket.sendall(request)
                for _ in pipeline:
                    client.receive()
                times.append(time.perf_counter() - began)
        return 1000 * statistics.median(times)

    def latency_beside_writers_ms(self, pipeline: Sequence[Command]) -> float:
        """The latency while clients in all zones keep writing another key."""
        flags = ["-q", "-l", "-c", CLIENTS_IN_ZONE, "INCR", BACKGROUND]
        call(self.addresses[0], "SET", BACKGROUND, "0")
        with ExitStack() as stack:
            commands = [[self.generator, "-h", host, "-p", port, *flags] for host, port in self.addresses]
            writers = [spawn(stack, words, stdout=subprocess.DEVNULL) for words in commands]
            while int(call(self.addresses[0], "GET", BACKGROUND)) < WARM_UP_WRITES:
                self.check_running(writers)
            latency = self.latency_ms(pipeline)
            self.check_running(writers)
            return latency

    def check_running(self, writers: Sequence["subprocess.Popen[str]"]) -> None:
        if any(writer.poll() is not None for writer in writers):
            raise Failure(f"{self.generator} has failed")

    def increments(self, command: Command) -> float:
        """The rate of a command that raises the counter, from all zones."""
        call(self.addresses[0], "DEL", COUNTER)
        count = max(int(1500 * self.seconds), CLIENTS_IN_ZONE)
        flags = ["-q", "-c", CLIENTS_IN_ZONE, "-n", count, *command]
        began, took, sent = time.perf_counter(), 0.0, 0
        # The generator takes no duration.
        while took < self.seconds:
            self.run_together([[self.generator, "-h", host, "-p", port, *flags] for host, port in self.addresses])
            took, sent = time.perf_counter() - began, sent + count * len(self.addresses)
        if (counted := int(call(self.addresses[0], "GET", COUNTER))) != sent:
            raise Failure(f"{sent} increments have raised the counter to {counted}")
        return sent / took

    def application(self, addresses: Sequence[Address], *arguments: str) -> float:
        """The rate of `applications.js`, with one process for each address."""
        program = Path(__file__).with_name("applications.js")
        programs = [["node", program, *address, self.seconds, *arguments] for address in addresses]
        return sum(map(float, self.run_together(programs, have_handshake=True)))

    def run_together(self, programs: Sequence[Sequence[object]], have_handshake: bool = False) -> list[str]:
        with ExitStack() as stack:
            processes = [spawn(stack, words, stdin=subprocess.PIPE, stdout=subprocess.PIPE) for words in programs]
            if have_handshake:
                if not all(process.stdout and process.stdout.readline() for process in processes):
                    raise Failure(f"{programs[0][0]} has not started")
                for process in processes:
                    print("begin", file=process.stdin, flush=True)
            outputs = [process.communicate(timeout=PATIENCE + 10 * self.seconds)[0] for process in processes]
        if any(process.returncode != 0 for process in processes):
            raise Failure(f"{programs[0][0]} has failed")
        return outputs


ROWS: dict[str, Callable[[Load], float]] = {
    "web server, requests a second": lambda load: load.application(load.addresses[:1], "web", LIMITER),
    "BullMQ, jobs a second": lambda load: load.application(load.addresses, "queue", QUEUE),
    "script on one key, a second": lambda load: load.increments(SCRIPT),
    "INCR of one key, a second": lambda load: load.increments(INCR),
    "one SET, ms": lambda load: load.latency_ms([SET]),
    "one script, ms": lambda load: load.latency_ms([SCRIPT]),
    "one GET, ms": lambda load: load.latency_ms([GET]),
    "one GET beside writers, ms": lambda load: load.latency_beside_writers_ms([GET]),
    "20 × (script, SET), ms": lambda load: load.latency_ms(20 * [SCRIPT, SET]),
    "20 × (script, GET), ms": lambda load: load.latency_ms(20 * [SCRIPT, GET]),
    "20 × (MULTI, INCR, EXEC), ms": lambda load: load.latency_ms(20 * [("MULTI",), INCR, ("EXEC",)]),
    "20 × (SET, PUBLISH), ms": lambda load: load.latency_ms(20 * [SET, ("PUBLISH", "channel", "v")]),
}
