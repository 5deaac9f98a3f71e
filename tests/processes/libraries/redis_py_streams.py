"""redis-py: a consumer of a group gets each message once, and a second reader follows the stream."""

import redis
from rounds import NODES, rounds

producer, consumer = (redis.Redis.from_url(f"redis://{node}") for node in NODES[:2])
consumer.xgroup_create("py-stream", "workers", mkstream=True)
last = "0"
for number in rounds():
    added = producer.xadd("py-stream", {"number": number}, maxlen=1000)
    expected = [(added, {b"number": b"%d" % number})]
    [(_, delivered)] = consumer.xreadgroup("workers", "one", {"py-stream": ">"}, block=30_000)
    [(_, followed)] = consumer.xread({"py-stream": last}, block=30_000)
    assert delivered == followed == expected, (delivered, followed, expected)
    assert producer.xpending("py-stream", "workers")["pending"] == 1
    assert consumer.xack("py-stream", "workers", added) == 1
    last = added
