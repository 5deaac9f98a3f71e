"""The client of `sentinel.sh`: writes by redis-py, and signals the master in the middle.

Usage: sentinel_pause.py SIGNAL PID,… PORT…

Prints the longest time between two acknowledged writes around the signal, in milliseconds.
"""

import os
import signal
import sys
import time

from redis import RedisError, Sentinel
from redis.backoff import NoBackoff
from redis.retry import Retry

# A write may still succeed while the signal is on its way, so a few count.
WRITES_BEFORE, WRITES_AFTER = 50, 3

# In seconds. Only a time-out tells a client that its server is frozen.
TIMEOUT = 0.2

# In seconds. The library's own backoff would take longer than some failovers.
RETRY_AFTER = 0.005


def main() -> None:
    name, pids, *ports = sys.argv[1:]
    sentinels = [("127.0.0.1", int(port)) for port in ports]
    sentinel = Sentinel(sentinels, socket_timeout=TIMEOUT, retry=Retry(NoBackoff(), 0))
    master = sentinel.master_for("mymaster")
    times: list[float] = []
    while len(times) < WRITES_BEFORE + WRITES_AFTER:
        try:
            master.incr("counter")
        except RedisError:
            time.sleep(RETRY_AFTER)
            continue
        times.append(time.monotonic())
        if len(times) == WRITES_BEFORE:
            for pid in pids.split(","):
                os.kill(int(pid), signal.Signals[f"SIG{name}"])
    times = times[WRITES_BEFORE - 1 :]
    pause = max(later - earlier for earlier, later in zip(times, times[1:], strict=False))
    print(round(pause * 1000))


main()
