"""The load from which a profile-guided build learns which code is hot.

Its commands differ from those of the benchmarks on applications, which would otherwise overstate the gain.
"""

import os
import shutil
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

BUCKET_SCRIPT = """local tokens = tonumber(redis.call('HGET', KEYS[1], 'tokens') or '10')
redis.call('HSET', KEYS[1], 'tokens', tokens - 1)
redis.call('EXPIRE', KEYS[1], 5)
return {tokens, 'ok'}"""

COMMANDS = [
    "RPUSH queue job",
    "LPOP queue",
    "SADD tags tag:__rand_int__",
    "SPOP tags",
    "XADD events * kind click",
    "HINCRBY user:__rand_int__ visits 1",
    "HMGET user:__rand_int__ visits name",
    "SETEX cache:__rand_int__ 2 abcdefghijklmnop",
    "ZINCRBY top 1 player:__rand_int__",
    "ZREVRANGE top 0 19 WITHSCORES",
    "ZPOPMIN top",
    "DECRBY stock:__rand_int__ 3",
]

WAIT_SECONDS_MAX = 120


def find_profdata() -> Path:
    """The program that merges profiles. Only that of the compiler's own LLVM can read them."""
    rustc = os.environ.get("RUSTC", "rustc")
    library = subprocess.check_output([rustc, "--print=target-libdir"], encoding="utf-8").strip()
    program = Path(os.environ.get("LLVM_PROFDATA") or Path(library).parent / "bin/llvm-profdata")
    if not program.exists():
        sys.exit(f"{program} is missing. Run: rustup component add llvm-tools")
    if not shutil.which("redis-benchmark"):
        sys.exit("redis-benchmark is missing, which sends the training load. Install redis-tools.")
    return program


def run_tool(program: Path, *arguments: str) -> None:
    # The tools are not worth optimizing, so their counts are dropped.
    environment = os.environ | {"LLVM_PROFILE_FILE": os.devnull}
    subprocess.run([program, *arguments], env=environment, stdout=subprocess.DEVNULL, check=True)


def free_ports(count: int) -> list[str]:
    with ExitStack() as stack:
        sockets = [stack.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(count)]
        return [str(port) for port in sorted(listener.getsockname()[1] for listener in sockets)]


def wait_until_healthy(program: Path, port: str) -> None:
    deadline = time.monotonic() + WAIT_SECONDS_MAX
    while True:
        try:
            return run_tool(program, "status", "--node", port)
        except subprocess.CalledProcessError:
            if time.monotonic() > deadline:
                raise
            time.sleep(1)


@contextmanager
def cluster(program: Path, folder: Path) -> Iterator[list[str]]:
    """Runs three nodes, and yields their ports. A node writes its counts into the folder when it stops."""
    ports, nodes = free_ports(3), list[subprocess.Popen[bytes]]()
    try:
        for port in ports:
            peers = [f"127.0.0.1:{peer}" for peer in ports if peer != port]
            environment = os.environ | {"LLVM_PROFILE_FILE": str(folder / f"{port}.profraw")}
            nodes.append(subprocess.Popen([program, port, *peers, "--dir", folder / port], env=environment))
        wait_until_healthy(program, ports[0])
        yield ports
    finally:
        for node in nodes:
            node.terminate()
        codes = [node.wait(WAIT_SECONDS_MAX) for node in nodes]
    if any(codes):
        sys.exit(f"the nodes of the training have ended with the codes {codes}")


def send_load(program: Path, ports: list[str]) -> None:
    follower, leader, every_node = ports[0], ports[-1], ",".join(ports)
    run_tool(program, "bench", "--node", every_node, "--seconds", "3", "--clients", "32")
    run_tool(program, "bench", "--node", leader, "--seconds", "2", "--clients", "40", "--one-by-one")
    run_tool(program, "verify", "--node", every_node, "--seconds", "10")
    commands = [*(line.split() for line in COMMANDS), ["EVAL", BUCKET_SCRIPT, "1", "bucket:__rand_int__"]]
    for port in leader, follower:
        for command in commands:
            flags = ["-p", port, "-c", "40", "-n", "15000", "-r", "5000"]
            subprocess.run(["redis-benchmark", *flags, *command], stdout=subprocess.DEVNULL, check=True)


def train(program: Path, profdata: Path, profile: Path) -> None:
    """Runs a program that was compiled with `-Cprofile-generate`, and writes its profile."""
    with tempfile.TemporaryDirectory() as name:
        with cluster(program, Path(name)) as ports:
            send_load(program, ports)
        counts = [Path(name, f"{port}.profraw") for port in ports]
        subprocess.check_call([profdata, "merge", "--output", profile, *counts])
