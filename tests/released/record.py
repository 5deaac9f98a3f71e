#!/usr/bin/env python3
"""Records what a released program stores: `record.py PROGRAM COMMIT`.

It writes COMMIT.data, .jsonl, .replies, .tiered, .results and .log beside this file, from the
commands in `workload`. `tests/processes/compatibility/released.rs` describes these files, and reads them.
"""

import base64
import gzip
import json
import os
import shlex
import signal
import socket
import subprocess
import sys
import tempfile
import textwrap
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any

HERE = Path(__file__).resolve().parent
# The tests know these: an id stands in the directory, and the groups' addresses in their logs.
SINGLE_PORT, FIRST_PORT, SECOND_PORT = 22001, 22101, 22102
# A test listens here while it uses the ports of the groups.
LOCK_PORT = 22100
EXTEND = f"--extend=127.0.0.1:{FIRST_PORT}"
# A key of age that protects nothing: each byte of its secret is 0x42.
SECRET_KEY = "AGE-SECRET-KEY-1GFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPQ4EGAEX"
ENCRYPT = "--encrypt-to=age1zvkyg2lqzraa2lnjvqej32nkuu0ues2s82hzrye869xeexvn73equnujwj"


def section(name: str) -> list[list[str]]:
    """The commands below a heading of the workload."""
    text = (HERE / "workload").read_text().split(f"\n[{name}]\n")[1].split("\n[")[0]
    lines = [line for line in text.splitlines() if line and not line.startswith("#")]
    return [[word.replace("\\n", "\n") for word in shlex.split(line)] for line in lines]


def eventually(condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + 60
    while True:
        with suppress(ConnectionError):
            if condition():
                return
        assert time.monotonic() < deadline, "gave up waiting"
        time.sleep(0.05)


def tool(*words: object) -> str:
    return subprocess.check_output([sys.argv[1], *map(str, words)], text=True)


class Node:
    """A group of one node with one client. It is killed at the end, and so leaves a log."""

    def __init__(self, port: int, directory: Path, *flags: str, tiering: str = "") -> None:
        # This fails if another program has the port, which must not get these commands.
        socket.create_server(("127.0.0.1", port)).close()
        words = [sys.argv[1], str(port), f"--dir={directory}", "--segment-size=64kb", *flags]
        environment = {**os.environ, "NODESYNC_TIERING": tiering}
        self.port, self.process = port, subprocess.Popen(words, env=environment)

    def __enter__(self) -> "Node":
        def serves() -> bool:
            self.stream = socket.create_connection(("127.0.0.1", self.port)).makefile("rwb")
            return self.call("JSON.GET", "absent") is None

        try:
            eventually(serves)
        except BaseException:
            self.process.kill()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self.process.kill()
        self.process.wait()

    def call(self, *words: str) -> Any:
        request = f"*{len(words)}\r\n" + "".join(f"${len(it)}\r\n{it}\r\n" for it in words)
        self.stream.write(request.encode("latin-1"))
        self.stream.flush()
        return self.reply()

    def reply(self) -> Any:
        line = self.stream.readline().decode("latin-1")
        kind, rest = line[0], line[1:-2]
        if kind in "$*" and rest == "-1":
            return None
        if kind == "$":
            return self.stream.read(int(rest) + 2)[:-2].decode("latin-1")
        if kind == "*":
            return [self.reply() for _ in range(int(rest))]
        return {"error": rest} if kind == "-" else int(rest) if kind == ":" else rest

    def run(self, name: str) -> list[tuple[list[str], Any]]:
        """Runs a section of the workload. Returns each command with its reply."""
        pairs: list[tuple[list[str], Any]] = []
        for words in section(name):
            words = [pairs[-1][1] if word == "LAST_REPLY" else word for word in words]
            pairs.append((words, self.call(*words)))
            assert not isinstance(pairs[-1][1], dict), pairs[-1]
        return pairs

    def info(self, field: str) -> str:
        text: str = self.call("INFO", "everything")
        return text.split(f"\n{field}:")[1].split()[0]

    def await_archive(self) -> None:
        """Waits until the archive can restore all writes so far."""
        # A restore of several groups ends at the time that all their histories have reached.
        written_at = time.monotonic()
        eventually(lambda: self.info("archive_restorable") == "yes")
        eventually(lambda: int(self.info("archive_lag_ms")) / 1000 + 2 < time.monotonic() - written_at)

    def back_up(self, file: Path, *flags: str) -> None:
        tool("backup", "--node", self.port, file, *flags)

    def move(self, slots: str, group: int) -> None:
        tool("slots", "move", slots, "--to", group, "--node", self.port)


def packed(root: Path, *names: str) -> str:
    """These files and directories as text."""
    text = ""
    for path in (root / name for name in names):
        for file in sorted(path.rglob("*")) if path.is_dir() else [path]:
            if file.is_file() and not file.name.startswith(("lock", "spare", "placeholder")):
                content = file.read_bytes()
                lines = textwrap.wrap(base64.b64encode(gzip.compress(content, mtime=0)).decode(), 96)
                text += "\n ".join([f"{file.relative_to(root)} {len(content)} gzip", *lines]) + "\n"
    return text


def write_replies(name: str, pairs: list[tuple[list[str], Any]]) -> None:
    lines = [json.dumps(pair, separators=(",", ":")) for pair in pairs]
    (HERE / name).write_text("\n".join(lines) + "\n")


def archive_in(folder: Path) -> str:
    """Makes the folder of an archive, and returns its flag."""
    folder.mkdir()
    return f"--archive={folder}"


def one_group(root: Path, commit: str) -> str:
    with Node(SINGLE_PORT, root / "directory") as node:
        node.run("snapshot")
        node.back_up(root / "unused")
        node.run("log")
    # The next backup takes a snapshot, which would cover the log.
    text = packed(root, "directory")
    with Node(SINGLE_PORT, root / "directory") as node:
        node.back_up(root / "backup")
        (HERE / f"{commit}.jsonl").write_text(tool("export", "--node", node.port, "-"))
        write_replies(f"{commit}.replies", node.run("replies"))
    return text + packed(root, "backup")


def two_groups(root: Path) -> str:
    archive = archive_in(root / "groups.archive")
    with (
        Node(FIRST_PORT, root / "group-1", archive) as first,
        Node(SECOND_PORT, root / "group-2", archive, EXTEND) as second,
    ):
        first.run("snapshot")
        first.move("8192-16383", 2)
        for node in first, second:
            node.back_up(root / "unused", "--single-group")
        first.run("log")
        first.move("3300", 2)
        first.move("15495", 1)
        text = packed(root, "group-1", "group-2")
        second.back_up(root / "group-2.backup", "--single-group")
        second.back_up(root / "groups.backup")
        assert first.call("FLUSHALL") == "OK"
        first.await_archive()
        second.await_archive()
    return text + packed(root, "group-2.backup", "groups.backup", "groups.archive")


def tiered(root: Path, commit: str) -> str:
    """A directory with cold values and a saved index, and the archive of its files."""
    directory, flags = root / "tiered", ["--maxmemory=64mb", "--maxdisk=1gb"]
    with Node(SINGLE_PORT, directory, *flags, tiering="always") as node:
        node.run("tiered")
        node.back_up(root / "unused")
        eventually(lambda: int(node.info("cold_keys")) > 0)
        eventually(lambda: int(node.info("search_cache_saves")) > 0)
        node.run("tiered changes")
        node.back_up(root / "unused")
    # An archive that begins now needs the snapshot.
    with Node(SINGLE_PORT, directory, *flags, archive_in(root / "tiered.archive")) as node:
        node.await_archive()
        node.run("tiered log")
        write_replies(f"{commit}.tiered", node.run("tiered replies"))
        node.await_archive()
    return packed(root, "tiered", "tiered.archive")


def open_and_flushed(root: Path) -> str:
    """A directory with an open `default` from the settings, and the kept state before a flush."""
    with Node(SINGLE_PORT, root / "flushed", "--acl-user=default on nopass ~* &* +@all") as node:
        assert node.call("SET", "plain", "text") == node.call("FLUSHALL") == "OK"

        def has_left_the_log() -> bool:
            assert node.call("SET", "later", "x" * 100_000) == "OK"
            node.back_up(root / "unused")
            return not (root / "flushed/wal-0000000000000001.log").exists()

        eventually(has_left_the_log)
    return packed(root, "flushed")


def encrypted(root: Path) -> str:
    """An encrypted archive with a snapshot and later entries, an encrypted backup, and their key."""
    (root / "secret.key").write_text(SECRET_KEY + "\n")
    with Node(SINGLE_PORT, root / "encrypted") as node:
        node.run("snapshot")
        node.back_up(root / "unused")
    # An archive that begins now needs the snapshot.
    with Node(SINGLE_PORT, root / "encrypted", archive_in(root / "encrypted.archive"), ENCRYPT) as node:
        node.await_archive()
        node.run("log")
        node.await_archive()
        node.back_up(root / "encrypted.backup", ENCRYPT)
    return packed(root, "encrypted.archive", "encrypted.backup", "secret.key")


def declared_policy(root: Path) -> str:
    """A directory whose node has declared its policy, which CONFIG SET has changed since."""
    with Node(SINGLE_PORT, root / "declared", "--maxmemory-policy=allkeys-lru") as node:
        eventually(lambda: node.info("maxmemory_policy") == "allkeys-lru")
        assert node.call("CONFIG", "SET", "maxmemory-policy", "3:noeviction") == "OK"
        assert node.call("SET", "plain", "text") == "OK"
        node.back_up(root / "unused")
    return packed(root, "declared")


def fenced(root: Path) -> str:
    """A directory that refuses writes, because its clients have gone back to Redis."""
    with Node(SINGLE_PORT, root / "fenced") as node:
        assert node.call("SET", "plain", "text") == "OK"
        assert node.call("REPLICAOF", "127.0.0.1", str(LOCK_PORT), "FENCE") == "OK"
        node.back_up(root / "unused")
    return packed(root, "fenced")


def in_doubt(root: Path) -> str:
    """Group 1 has committed a transaction and answered its client, and group 2 does not know."""
    with (
        Node(FIRST_PORT, root / "decider") as first,
        Node(SECOND_PORT, root / "in-doubt", EXTEND) as second,
    ):

        def stops_in_time() -> bool:
            first.process.send_signal(signal.SIGCONT)
            assert first.call("SET", "a", "old") == first.call("SET", "b", "old") == "OK"
            assert first.call("MSET", "a", "new", "b", "new") == "OK"
            first.process.send_signal(signal.SIGSTOP)
            second.back_up(root / "in-doubt.backup", "--single-group")
            return "\nin doubt " in tool("backup", "inspect", root / "in-doubt.backup")

        first.move("8192-16383", 2)
        eventually(stops_in_time)
    return packed(root, "decider", "in-doubt", "in-doubt.backup")


def results(root: Path, commit: str) -> None:
    """Records a log without a snapshot, and the replies to its commands, which may be errors."""
    with Node(SINGLE_PORT, root / "results") as node:
        pairs = [(words, node.call(*words)) for words in section("results")]
        level = node.info("feature_level")
    write_replies(f"{commit}.results", pairs)
    (HERE / f"{commit}.log").write_text(f"--feature-level={level}\n" + packed(root, "results"))


def main(commit: str) -> None:
    with socket.create_server(("127.0.0.1", LOCK_PORT)), tempfile.TemporaryDirectory() as scratch:
        root = Path(scratch)
        text = one_group(root, commit) + two_groups(root) + in_doubt(root)
        text += tiered(root, commit) + open_and_flushed(root)
        text += encrypted(root) + declared_policy(root) + fenced(root)
        results(root, commit)
    (HERE / f"{commit}.data").write_text(text)


if __name__ == "__main__":
    main(sys.argv[2])
