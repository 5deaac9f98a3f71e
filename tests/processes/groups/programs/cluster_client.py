"""redis-py's RedisCluster on two groups. Arguments: a port, and the number of keys."""

import sys

from redis.cluster import RedisCluster

LIBRARY = "#!lua name=py\nredis.register_function('py', function() return 1 end)"

port, count = int(sys.argv[1]), int(sys.argv[2])

# Changes of libraries go to every master, and need no name.
unnamed = RedisCluster(host="127.0.0.1", port=port)
assert list(unnamed.function_load(LIBRARY).values()) in (["py", "py"], [b"py", b"py"])
payload = unnamed.function_dump()
assert len(unnamed.function_delete("py")) == 2
assert len(unnamed.function_restore(payload)) == 2
unnamed.function_delete("py")

client = RedisCluster(host="127.0.0.1", port=port, client_name="slot-aware")
assert client.dbsize(target_nodes=client.PRIMARIES) == count
assert len(client.keys(target_nodes=client.PRIMARIES)) == count
scanned = list(client.scan_iter(count=7))
assert len(scanned) == len(set(scanned)) == count, len(scanned)

before = client.get_node_from_key("key:0").port
slot = client.keyslot("key:0")
node = client.get_node_from_key("key:0").redis_connection
node.execute_command("SLOTS", "MOVE", slot, 2 if before == port else 1)
while client.get_node_from_key("key:0").port == before:
    assert client.get("key:0") == b"key:0"
