"""Keeps the sessions of a web application: a hash for each, with a TTL that every request renews.

    pip install redis
    python3 examples/sessions.py 10 127.0.0.1:5000 127.0.0.1:5001

The arguments are seconds and nodes. Kill any other node meanwhile: every node knows a login, a change and a logout at
once, so the web servers need no sticky sessions.
"""

import itertools
import secrets
import sys
import time

import redis

TTL_SECONDS = 1800


def log_in(client: redis.Redis, user: str) -> str:
    """Returns the key of a new session. Its random part goes into the cookie."""
    key = f"session:{secrets.token_urlsafe()}"
    # A pipeline of redis-py is a transaction, so no session is ever without a TTL.
    transaction = client.pipeline()
    transaction.hset(key, mapping={"user": user, "cart": 0})
    transaction.expire(key, TTL_SECONDS)
    transaction.execute()
    return key


def load(client: redis.Redis, key: str) -> dict[str, str]:
    """Returns the fields of a session and renews its TTL. An expired session has no fields."""
    transaction = client.pipeline()
    transaction.hgetall(key)
    transaction.expire(key, TTL_SECONDS)
    fields: dict[str, str] = transaction.execute()[0]
    return fields


def add_to_cart(client: redis.Redis, key: str) -> None:
    # If the session has just ended, HINCRBY creates a hash without a user. The TTL removes that one, too.
    transaction = client.pipeline()
    transaction.hincrby(key, "cart", 1)
    transaction.expire(key, TTL_SECONDS)
    transaction.execute()


def main(seconds: str, *nodes: str) -> None:
    # Each request goes to the next node.
    clients = itertools.cycle([redis.Redis.from_url(f"redis://{node}", decode_responses=True) for node in nodes])
    lasting = log_in(next(clients), "ann")
    print("running", flush=True)

    end = time.monotonic() + float(seconds)
    visits = 0
    while time.monotonic() < end:
        visits += 1
        add_to_cart(next(clients), lasting)
        assert load(next(clients), lasting) == {"user": "ann", "cart": str(visits)}

        brief = log_in(next(clients), "bob")
        assert 0 < next(clients).ttl(brief) <= TTL_SECONDS
        next(clients).delete(brief)
        assert load(next(clients), brief) == {}, "a session has outlived its logout"
        time.sleep(0.03)
    print(f"{visits} logins and logouts, and one session that has lasted")


if __name__ == "__main__":
    main(*sys.argv[1:])
