"""How a program of this folder keeps step with `mod.rs`. Its arguments are nodes."""

import os
import select
import sys
import time

# A worker is a process of its own that loads the same program: it finds the nodes here.
NODES = os.environ.setdefault("NODES", " ".join(sys.argv[1:])).split()

# Rounds behind the end of the standard input, so under the new leader.
LAST_ROUNDS = 5

# In seconds. A failover takes some tens of milliseconds on an idle machine.
PAUSE_MAX = 5


def rounds():
    """Yields the number of each round. The first one starts the library up; no other may be long."""
    yield 0
    print("running", flush=True)
    os.read(0, 1)
    number, left = 0, LAST_ROUNDS
    while left:
        number, began = number + 1, time.monotonic()
        yield number
        pause = time.monotonic() - began
        assert pause < PAUSE_MAX, f"round {number} took {pause:.1f} s"
        has_ended = select.select([0], [], [], 0.005)[0]
        left -= bool(has_ended)
