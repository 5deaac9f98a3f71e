"""Allows a user ten requests in any second, whichever node they reach: a sliding window in a Lua script.

    pip install redis
    python3 examples/rate_limiter.py 10 127.0.0.1:5000 127.0.0.1:5001

The arguments are seconds and nodes. Kill any other node meanwhile: no second has more than ten allowed requests.
"""

import sys
import time
from concurrent.futures import ThreadPoolExecutor

import redis

KEY = "requests:ann"
LIMIT = 10
WINDOW_MS = 1000

# The list holds the times of the latest allowed requests, newest first. The script is atomic, so two clients cannot
# both take the last free place. It returns the time of an allowed request, and nil for a refused one.
ALLOW = """
local limit, window_ms = tonumber(ARGV[1]), tonumber(ARGV[2])
local time = redis.call('TIME')
local now_ms = time[1] * 1000 + math.floor(time[2] / 1000)
local oldest_ms = redis.call('LINDEX', KEYS[1], limit - 1)
if oldest_ms and now_ms - oldest_ms < window_ms then
    return nil
end
redis.call('LPUSH', KEYS[1], now_ms)
redis.call('LTRIM', KEYS[1], 0, limit - 1)
-- The TTL only frees the memory of idle users. It is longer than the window because clocks differ.
redis.call('PEXPIRE', KEYS[1], 10 * window_ms)
return now_ms
"""


def ask(node: str, end: float) -> list[int | None]:
    """Sends requests until `end`, far too many. Returns the script's replies."""
    allow = redis.Redis.from_url(f"redis://{node}").register_script(ALLOW)
    replies: list[int | None] = []
    while time.monotonic() < end:
        replies.append(allow(keys=[KEY], args=[LIMIT, WINDOW_MS]))
        time.sleep(0.01)
    return replies


def main(seconds: str, *nodes: str) -> None:
    redis.Redis.from_url(f"redis://{nodes[0]}").delete(KEY)
    print("running", flush=True)

    end = time.monotonic() + float(seconds)
    with ThreadPoolExecutor() as pool:
        clients = [pool.submit(ask, node, end) for node in nodes]
    replies = [reply for client in clients for reply in client.result()]
    allowed = sorted(reply for reply in replies if reply is not None)

    for first, beyond_limit in zip(allowed, allowed[LIMIT:], strict=False):
        assert beyond_limit - first >= WINDOW_MS, f"{LIMIT + 1} requests in {beyond_limit - first} ms"
    assert len(allowed) > LIMIT or float(seconds) < 2 * WINDOW_MS / 1000, "the window does not slide"
    print(f"{len(allowed)} of {len(replies)} requests allowed")


if __name__ == "__main__":
    main(*sys.argv[1:])
