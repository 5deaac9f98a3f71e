#!/usr/bin/env python3
"""Records what a released program stores: `record.py PROGRAM COMMIT`.

It writes COMMIT.data, .jsonl, .replies, .results and .log beside this file, from the commands in
`workload`. `tests/processes/released.rs` describes these files, and reads them.
"""

import base64
import json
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
EXTEND = f"--extend=127.0.0.1:{FIRST_PORT}"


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

    def __init__(self, port: int, directory: Path, *flags: str) -> None:
        # This fails if another program has the port, which must not get these commands.
        socket.create_server(("127.0.0.1", port)).close()
        words = [sys.argv[1], str(port), f"--dir={directory}", "--segment-size=64kb", *flags]
        self.port, self.process = port, subprocess.Popen(words)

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

    def back_up(self, file: Path, *flags: str) -> None:
        tool("backup", "--node", self.port, file, *flags)

    def move(self, slots: str, group: int) -> None:
        tool("slots", "move", slots, "--to", group, "--node", self.port)


def packed(root: Path, *names: str) -> str:
    """These files and directories as text."""
    text = ""
    for path in (root / name for name in names):
        for file in sorted(path.iterdir()) if path.is_dir() else [path]:
            if not file.name.startswith(("lock", "spare")):
                content = file.read_bytes()
                lines = textwrap.wrap(base64.b64encode(content.rstrip(b"\0")).decode(), 96)
                text += "\n ".join([f"{file.relative_to(root)} {len(content)}", *lines]) + "\n"
    return text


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
        replies = [json.dumps(pair, separators=(",", ":")) for pair in node.run("replies")]
        (HERE / f"{commit}.replies").write_text("\n".join(replies) + "\n")
    return text + packed(root, "backup")


def two_groups(root: Path) -> str:
    with (
        Node(FIRST_PORT, root / "group-1") as first,
        Node(SECOND_PORT, root / "group-2", EXTEND) as second,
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
    return text + packed(root, "group-2.backup", "groups.backup")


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
        level = node.call("INFO").split("\nfeature_level:")[1].split()[0]
    lines = [json.dumps(pair, separators=(",", ":")) for pair in pairs]
    (HERE / f"{commit}.results").write_text("\n".join(lines) + "\n")
    (HERE / f"{commit}.log").write_text(f"--feature-level={level}\n" + packed(root, "results"))


def main(commit: str) -> None:
    with tempfile.TemporaryDirectory() as scratch:
        root = Path(scratch)
        text = one_group(root, commit) + two_groups(root) + in_doubt(root)
        results(root, commit)
    (HERE / f"{commit}.data").write_text(text)


if __name__ == "__main__":
    main(sys.argv[2])
