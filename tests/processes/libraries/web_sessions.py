"""Sessions in redis-py, with a new connection for each request: no request fails, and no session is lost."""

from redis import Redis
from redis.backoff import NoBackoff
from redis.retry import Retry
from rounds import NODES, rounds

SECONDS = 3600

VISIT = "redis.call('EXPIRE', KEYS[1], ARGV[1]) return redis.call('HINCRBY', KEYS[1], 'visits', 1)"


def connect(node: str) -> Redis:
    # A retry would hide an error.
    return Redis.from_url(f"redis://{node}", retry=Retry(NoBackoff(), 0), socket_timeout=None)


for number in rounds():
    session = f"session:{number}"
    with connect(NODES[number % 2]) as client:
        client.pipeline().hset(session, "visits", 0).expire(session, SECONDS).execute()
        assert client.eval(VISIT, 1, session, SECONDS) == 1
    with connect(NODES[1 - number % 2]) as client:
        assert client.hget(session, "visits") == b"1"
        # The oldest sessions are the first that an eviction would take.
        assert client.exists("session:0", f"session:{number // 2}") == 2

with connect(NODES[0]) as client:
    assert client.dbsize() == number + 1
