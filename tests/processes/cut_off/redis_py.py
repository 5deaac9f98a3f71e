"""redis-py: its only seed is cut off, and the same client goes on at the majority."""

import sys
import time

from redis.cluster import RedisCluster
from redis.exceptions import ClusterDownError

client = RedisCluster.from_url(f"redis://{sys.argv[1]}")
client.set("redis-py", "before")
print("running", flush=True)
sys.stdin.read()
while True:
    try:
        client.set("redis-py", "after")
        break
    except ClusterDownError as error:
        print(error, file=sys.stderr)
        time.sleep(0.1)
