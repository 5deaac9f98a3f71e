#!/usr/bin/env python3
"""Waits until all servers of a benchmark are idle, so that no row pays for the work of an earlier one.

    benches/idle.py PID    waits for all descendants of that process, and fails after five minutes

Snapshots, AOF rewrites, lazy frees, catch-up and index builds all compute or wait for the disk. Linux shows both for
any server, so the same rule holds for NodeSync and for its rivals.
"""

import os
import sys
import time
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

# In seconds. Within this time a server starts the snapshot, AOF rewrite or index file that a load has made due.
INTERVAL = 0.25

# In seconds. One background job can make another one due, and a node checks for those once a second.
QUIET_AFTER_WORK = 1.0

# The fraction of a core that an idle process may use, for its heartbeats and timers.
IDLE_LOAD = 0.05


def processor_seconds(pid: int) -> float:
    """The processor time of all threads, from the clock of clock_getcpuclockid(3). The ticks of /proc are coarser."""
    return time.clock_gettime(~pid << 3 | 2)


def tasks(directory: str) -> Iterator[tuple[int, str, str, int]]:
    """The id, name, state and parent of each process or thread in a directory of /proc."""
    for number in filter(str.isdigit, os.listdir(directory)):
        # The task may have ended meanwhile.
        with suppress(FileNotFoundError, ProcessLookupError):
            head, _, tail = Path(directory, number, "stat").read_text(errors="replace").rpartition(")")
            state, parent, _ = tail.split(maxsplit=2)
            yield int(number), head.partition("(")[2], state, int(parent)


def sample(ancestor: int) -> tuple[dict[str, float], set[str]]:
    """The processor seconds of each descendant, and the descendants that wait for the disk."""
    processes, parents = list(tasks("/proc")), [ancestor]
    seconds, waiting = {}, set()
    while parents:
        current = parents.pop()
        for pid, name, _, parent in processes:
            if parent != current or pid == os.getpid():
                continue
            # Redis rewrites its AOF in a child.
            parents.append(pid)
            with suppress(OSError):
                seconds[f"{name} ({pid})"] = processor_seconds(pid)
                if any(state == "D" for _, _, state, _ in tasks(f"/proc/{pid}/task")):
                    waiting.add(f"{name} ({pid})")
    return seconds, waiting


def wait_until_idle(ancestor: int | None = None, quiet: float = INTERVAL, patience: float = 300) -> None:
    """Returns once all descendants of a process, by default of this one, have been idle for `quiet` seconds."""
    ancestor = ancestor or os.getpid()
    # The kernel would write dirty pages later, in a thread of its own.
    os.sync()
    deadline, remaining = time.monotonic() + patience, quiet
    before, _ = sample(ancestor)
    while remaining > 0:
        time.sleep(INTERVAL)
        after, waiting = sample(ancestor)
        computing = {name for name in before.keys() & after if after[name] - before[name] > IDLE_LOAD * INTERVAL}
        started_or_ended = before.keys() ^ after.keys()
        busy = computing | waiting | started_or_ended
        if busy and time.monotonic() > deadline:
            raise SystemExit(f"not idle after {patience:.0f} s: {', '.join(sorted(busy))}")
        remaining = max(quiet, QUIET_AFTER_WORK) if busy else remaining - INTERVAL
        before = after


if __name__ == "__main__":
    if len(sys.argv) != 2 or not sys.argv[1].isdigit() or not Path("/proc", sys.argv[1]).exists():
        sys.exit(__doc__)
    wait_until_idle(int(sys.argv[1]))
