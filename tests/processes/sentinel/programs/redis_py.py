"""redis-py. A job stays in its list until it is done."""

import sys
import time

import modes
from redis import RedisError, Sentinel

sentinels = [("127.0.0.1", port) for port in modes.PORTS]
sentinel = Sentinel(sentinels, min_other_sentinels=2, sentinel_kwargs=modes.SENTINEL_OPTIONS)
master = sentinel.master_for("mymaster", password="secret", db=1, socket_timeout=None)


def work(queue):
    while True:
        try:
            number = master.brpoplpush(queue, queue, 0)
            modes.note(int(number))
            master.lrem(queue, 0, number)
        except RedisError as error:
            print(repr(error), file=sys.stderr)
            time.sleep(0.1)


modes.run(master.lpush, work)
