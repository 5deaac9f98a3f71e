"""Three zones on the loopback device, and the servers in them. `relay.c` and `preload.c` make the delays."""

import os
import socket
import subprocess
import tempfile
import time
from collections.abc import Sequence
from contextlib import ExitStack, closing, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

Address = tuple[str, int]
Command = Sequence[str]

# The id of a node is its zone, and the highest id leads. The primary of Redis is there too.
ZONES, LEADER_ZONE = (1, 2, 3), 3

# In seconds, for a start, a reply or a load.
PATIENCE = 60


class Failure(Exception):
    """A server or a load has failed, so the run has no figures."""


def encode(command: Command) -> bytes:
    return "".join([f"*{len(command)}\r\n", *(f"${len(word)}\r\n{word}\r\n" for word in command)]).encode()


class Client:
    """A connection. A client library would add a millisecond to a pipeline."""

    def __init__(self, address: Address) -> None:
        self.socket = socket.create_connection(address, PATIENCE)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.replies = self.socket.makefile("rb")

    def receive(self) -> bytes:
        """The text of the next reply; that of all items for an array."""
        line = self.replies.readline()
        kind, rest = line[:1], line[1:-2]
        if kind in (b"-", b""):
            raise Failure(rest.decode() or "a server has closed the connection")
        if kind == b"*":
            return b" ".join(self.receive() for _ in range(int(rest)))
        return self.replies.read(int(rest) + 2)[:-2] if kind == b"$" and rest != b"-1" else rest

    def close(self) -> None:
        self.replies.close()
        self.socket.close()


def call(address: Address, *command: str) -> str:
    with closing(Client(address)) as client:
        client.socket.sendall(encode(command))
        return client.receive().decode()


def spawn(stack: ExitStack, words: Sequence[object], **options: Any) -> "subprocess.Popen[str]":
    """Starts a process that ends with the stack."""
    process = stack.enter_context(subprocess.Popen([str(word) for word in words], text=True, **options))
    stack.callback(process.kill)
    return process


def host(zone: int, seen_from: int | None = None) -> str:
    """The host of a zone's servers. Another zone reaches them through the relay."""
    return f"127.0.{zone}.{1 if seen_from in (None, zone) else 2}"


@dataclass
class Network:
    """The delays, and the directory for their programs and all data."""

    directory: Path
    rtt_us: int
    sync_us: int

    def build(self) -> None:
        for name, flags in ("relay", []), ("preload", ["-shared", "-fPIC"]):
            source = Path(__file__).with_name(f"{name}.c")
            subprocess.run(["cc", "-O2", *flags, source, "-o", self.directory / name], check=True)


class Servers:
    """One server in each zone, all with the same port. They end with the stack."""

    def __init__(self, stack: ExitStack, network: Network) -> None:
        self.stack, self.network = stack, network
        self.directory = Path(stack.enter_context(tempfile.TemporaryDirectory(dir=network.directory)))
        self.processes: list[subprocess.Popen[str]] = []
        self.port, files = 0, []
        for zone in ZONES:
            listener = stack.enter_context(socket.create_server((host(zone, seen_from=0), self.port)))
            self.port = listener.getsockname()[1]
            files.append(listener.fileno())
        relay = spawn(stack, [network.directory / "relay", network.rtt_us // 2, *files], pass_fds=files)
        self.processes.append(relay)
        # A real network does not wait for a processor.
        with suppress(PermissionError):
            os.setpriority(os.PRIO_PROCESS, relay.pid, -15)

    def start(self, zone: int, words: Sequence[object]) -> None:
        data = self.directory / str(zone)
        data.mkdir()
        preload, sync_us = self.network.directory / "preload", self.network.sync_us
        environment = dict(os.environ, LD_PRELOAD=str(preload), ZONE=str(zone), SYNC_US=str(sync_us))
        with (self.directory / "log").open("a") as log:
            words = [*words, "--dir", data, "--bind", host(zone)]
            self.processes.append(spawn(self.stack, words, env=environment, stdout=log, stderr=log))

    def wait_for(self, zone: int, command: str, expected: str) -> None:
        deadline = time.monotonic() + PATIENCE
        while time.monotonic() < deadline and all(process.poll() is None for process in self.processes):
            with suppress(OSError, Failure):
                if expected in call((host(zone), self.port), *command.split()):
                    return
            time.sleep(0.05)
        raise Failure(f"no {expected} from {command} in zone {zone}:\n{(self.directory / 'log').read_text()}")

    def wait_for_leader(self) -> None:
        self.wait_for(LEADER_ZONE, "ROLE", "master")
        if str(self.network.directory / "preload") not in Path(f"/proc/{self.processes[-1].pid}/maps").read_text():
            raise Failure("the server would run without delays: it must be linked dynamically")


def start_redis(stack: ExitStack, network: Network, program: str) -> Servers:
    servers = Servers(stack, network)
    flags = ["--save", "", "--appendonly", "yes", "--appendfsync", "always", "--repl-diskless-sync-delay", "0"]
    servers.start(LEADER_ZONE, [program, "--port", servers.port, *flags])
    servers.wait_for_leader()
    for zone in set(ZONES) - {LEADER_ZONE}:
        servers.start(zone, [program, "--port", servers.port, *flags, "--replicaof", host(LEADER_ZONE), servers.port])
        servers.wait_for(zone, "INFO replication", "master_link_status:up")
    return servers


def start_group(stack: ExitStack, network: Network, program: str, flags: Sequence[str]) -> Servers:
    servers = Servers(stack, network)
    for zone in reversed(ZONES):
        peers = [f"{peer}={host(peer)}:{servers.port}" for peer in ZONES if peer != zone]
        servers.start(zone, [program, servers.port, *peers, "--id", zone, *flags])
    for zone in ZONES:
        servers.wait_for(zone, "DBSIZE", "0")
    servers.wait_for_leader()
    return servers


def start_two_groups(stack: ExitStack, network: Network, program: str, flags: Sequence[str]) -> Servers:
    """Returns the first group, which keeps the upper half of the slots."""
    first = start_group(stack, network, program, flags)
    second = start_group(stack, network, program, [*flags, "--extend", f"{host(LEADER_ZONE)}:{first.port}"])
    first.wait_for(LEADER_ZONE, "SLOTS MOVE 0-8191 2", "OK")
    for zone in ZONES:
        for group in first, second:
            group.wait_for(zone, "INFO groups", "slots_owned:8192")
    return first
