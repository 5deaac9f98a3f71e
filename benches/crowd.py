#!/usr/bin/env python3
"""Measures a failover under a crowd of TLS clients with a password, beside Valkey. Prints a Markdown table.

    benches/crowd.py [--clients 10000] [--key rsa|ec] [--rounds 1]

All clients are connected to the leader of three nodes, or to a primary with two replicas. That server is killed, and
every client at once connects to the next one, logs in and writes a key. An attempt fails if its connection is closed or
refused, if it gets an error, or after three minutes; the client then tries again. Valkey's replica is promoted before
the clients come, and NodeSync's election runs meanwhile. The processor time is that of both surviving servers.

NODESYNC names the program, and the last of RIVAL_SERVERS a valkey-server with TLS. It needs openssl and redis-py.
"""

import argparse
import asyncio
import os
import resource
import ssl
import statistics
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any, NamedTuple

from idle import processor_seconds, wait_until_idle
from search_servers import Client, Server, free_ports

HOST, PASSWORD = "127.0.0.1", "secret"
KEYS = {"rsa": ["rsa:2048"], "ec": ["ec", "-pkeyopt", "ec_paramgen_curve:prime256v1"]}

# In seconds: for one attempt, between two attempts of a client, and for the whole crowd. This process alone can need a
# minute for 10,000 handshakes.
ATTEMPT_PATIENCE, RETRY_PAUSE, CROWD_PATIENCE = 180, 0.1, 600

# The clients that connect at a time before the failover, which is not measured.
CALM_CLIENTS = 100


class System(NamedTuple):
    """Three servers. The last one leads, and the one before it takes over."""

    server: Server
    tls_ports: list[int]
    promote: Callable[[], object]


class Result(NamedTuple):
    failed_attempts: float
    seconds: float
    processor_seconds: float


def call(port: int, *command: str | int) -> Any:
    client = Client(port)
    try:
        # The library would send its own commands before AUTH.
        client.connection.password = PASSWORD
        return client.call(*command)
    finally:
        client.close()


def common_flags(folder: Path, port: int, clients: int) -> list[str]:
    (folder / str(port)).mkdir()
    flags = ["--dir", f"{folder}/{port}", "--requirepass", PASSWORD, "--maxclients", str(clients + 10)]
    return [*flags, "--tls-cert-file", f"{folder}/cert", "--tls-key-file", f"{folder}/key", "--tls-auth-clients", "no"]


def nodesync(folder: Path, clients: int) -> System:
    program, ports = os.environ.get("NODESYNC", "target/release/nodesync"), free_ports(3)
    lines = [
        [program, str(port), *(f"{HOST}:{peer}" for peer in ports if peer != port)]
        + common_flags(folder, port, clients)
        for port in ports
    ]
    return System(Server("NodeSync", ports[-1], lines, folder / "nodesync.log"), ports, lambda: None)


def valkey(folder: Path, clients: int) -> System:
    program, free = os.environ.get("RIVAL_SERVERS", "valkey-server").split(",")[-1], free_ports(6)
    ports, tls_ports, lines = free[:3], free[3:], []
    for port, tls_port in zip(ports, tls_ports, strict=True):
        line = [program, "--bind", HOST, "--port", str(port), "--tls-port", str(tls_port), "--tcp-backlog", "4096"]
        line += ["--save", "", "--appendonly", "yes", "--appendfsync", "always", "--repl-diskless-sync-delay", "0"]
        line += ["--masterauth", PASSWORD, *common_flags(folder, port, clients)]
        lines.append(line if port == ports[-1] else [*line, "--replicaof", HOST, str(ports[-1])])

    def promote() -> None:
        call(ports[1], "REPLICAOF", "NO", "ONE")
        call(ports[0], "REPLICAOF", HOST, ports[1])

    return System(Server("Valkey", ports[-1], lines, folder / "valkey.log"), tls_ports, promote)


@contextmanager
def running(server: Server) -> Iterator[None]:
    try:
        server.start()
        server.wait_until(lambda: b"connected_slaves:2" in call(server.port, "INFO", "replication"), pause=0.1)
        server.wait_until(lambda: call(server.port, "SET", "ready", 1) and call(server.port, "WAIT", 2, 100) == 2)
        yield
    finally:
        server.kill()


class Crowd:
    """The clients, all in this process."""

    def __init__(self, certificate: Path) -> None:
        self.context = ssl.create_default_context(cafile=certificate)
        self.connections: list[asyncio.StreamWriter] = []
        self.failed_attempts = 0

    async def attempt(self, port: int, number: int) -> None:
        reader, writer = await asyncio.open_connection(
            HOST, port, ssl=self.context, ssl_handshake_timeout=ATTEMPT_PATIENCE
        )
        try:
            for command in ("AUTH", PASSWORD), ("SET", f"client:{number}", "here"):
                words = "".join(f"${len(word)}\r\n{word}\r\n" for word in command)
                writer.write(f"*{len(command)}\r\n{words}".encode())
                if (reply := await reader.readline()) != b"+OK\r\n":
                    raise ConnectionError(reply)
        except BaseException:
            writer.transport.abort()
            raise
        self.connections.append(writer)

    async def enter(self, port: int, number: int) -> None:
        while True:
            with suppress(OSError, asyncio.TimeoutError):
                return await asyncio.wait_for(self.attempt(port, number), ATTEMPT_PATIENCE)
            self.failed_attempts += 1
            await asyncio.sleep(RETRY_PAUSE)

    async def enter_all(self, port: int, numbers: range) -> None:
        await asyncio.wait_for(asyncio.gather(*(self.enter(port, number) for number in numbers)), CROWD_PATIENCE)

    async def leave(self) -> None:
        while self.connections:
            self.connections.pop().transport.abort()
        # The loop closes the sockets in its next turn.
        await asyncio.sleep(0.01)


async def fail_over(system: System, certificate: Path, clients: int) -> Result:
    crowd, (*survivors, leader) = Crowd(certificate), system.server.processes
    for first in range(0, clients, CALM_CLIENTS):
        await crowd.enter_all(system.tls_ports[-1], range(first, min(first + CALM_CLIENTS, clients)))
    wait_until_idle()
    before, crowd.failed_attempts = sum(processor_seconds(process.pid) for process in survivors), 0
    began = time.monotonic()
    leader.kill()
    system.promote()
    await crowd.leave()
    await crowd.enter_all(system.tls_ports[-2], range(clients))
    seconds, after = time.monotonic() - began, sum(processor_seconds(process.pid) for process in survivors)
    await crowd.leave()
    return Result(crowd.failed_attempts, seconds, after - before)


def measure(make: Callable[[Path, int], System], key: str, clients: int) -> Result:
    with tempfile.TemporaryDirectory() as name:
        line = ["openssl", "req", "-x509", "-newkey", *KEYS[key], "-nodes", "-keyout", "key", "-out", "cert"]
        line += ["-subj", "/CN=localhost", "-days", "2", "-addext", f"subjectAltName=IP:{HOST}"]
        subprocess.run([*line, "-addext", "basicConstraints=CA:FALSE"], cwd=name, capture_output=True, check=True)
        system = make(Path(name), clients)
        with running(system.server):
            return asyncio.run(fail_over(system, Path(name, "cert"), clients))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--clients", type=int, default=10_000)
    parser.add_argument("--key", choices=KEYS, default="rsa", help="the kind of the servers' key")
    parser.add_argument("--rounds", type=int, default=1)
    args = parser.parse_args()
    needed, (_, allowed) = args.clients + 1000, resource.getrlimit(resource.RLIMIT_NOFILE)
    if 0 <= allowed < needed:
        raise SystemExit(f"{args.clients} clients need {needed} open files, and `ulimit -Hn` is {allowed}")
    resource.setrlimit(resource.RLIMIT_NOFILE, (needed, allowed))
    rounds = [[measure(make, args.key, args.clients) for make in (nodesync, valkey)] for _ in range(args.rounds)]
    print(f"| a failover under {args.clients:,} TLS clients, {args.key.upper()} key | NodeSync | Valkey |")
    print("|---|---:|---:|")
    rows = [("failed attempts", 0), ("seconds until all have written", 1), ("processor seconds of the servers", 2)]
    for field, (label, digits) in enumerate(rows):
        medians = (statistics.median(result[field] for result in results) for results in zip(*rounds, strict=True))
        print(f"| {label} |", " | ".join(f"{median:,.{digits}f}" for median in medians), "|")


if __name__ == "__main__":
    main()
