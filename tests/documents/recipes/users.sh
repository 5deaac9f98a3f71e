# shellcheck shell=bash
# The users and passwords of docs/guides/security.md.
# shellcheck source=tests/documents/recipes/common.sh
source "$RECIPES/common.sh"

export NODESYNC_REQUIREPASS=old
nodesync 5000 &
put other 1

recipe security 'nodesync cli <<'
app() { nodesync cli --user app --requirepass secret "$@"; }
prints '^OK$' app SET app:key 1
prints '^redis_version' app INFO server
prints NOPERM app GET other
prints NOPERM app FLUSHALL
prints NOPERM app FUNCTION FLUSH

recipe security "nodesync cli ACL SETUSER default '>"
has other 1
export NODESYNC_REQUIREPASS=new
recipe security "nodesync cli ACL SETUSER default '<"
has other 1
prints WRONGPASS nodesync cli AUTH old

python3 -c 'import importlib.util as u; exit(not u.find_spec("redis"))' || { echo "SKIPPED: $0 needs redis-py" && exit 0; }
python3 - <<'EOF'
import redis

for library in redis.Redis, redis.RedisCluster:
    client = library(host="127.0.0.1", port=5000, username="app", password="secret")
    with client.lock("app:lock", timeout=600) as lock:
        assert client.exists("app:lock")
        lock.extend(600)
    assert not client.exists("app:lock")
EOF
