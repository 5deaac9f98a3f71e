# shellcheck shell=bash
# The users and passwords of docs/guides/security.md.
# shellcheck source=tests/documents/recipes/machines.sh
source "$RECIPES/machines.sh"

start_cluster
put other 1

recipe security 'nodesync cli <<'
at_terminal session recipe security '$ nodesync cli ACL DRYRUN'
app() { env -u NODESYNC_REQUIREPASS_FILE nodesync cli --user app --requirepass secret "$@"; }
prints '^OK$' app SET app:key 1
prints '^redis_version' app INFO server
prints NOPERM app GET other
prints NOPERM app FLUSHALL
prints NOPERM app FUNCTION FLUSH

locks_work() {
    python3 - <<'EOF'
import redis

for library in redis.Redis, redis.RedisCluster:
    tls = dict(ssl=True, ssl_ca_certs="ca.crt", ssl_certfile="app.crt", ssl_keyfile="app.key")
    client = library(host="10.0.0.1", port=5000, username="app", password="secret", **tls)
    with client.lock("app:lock", timeout=600) as lock:
        assert client.exists("app:lock")
        lock.extend(600)
    assert not client.exists("app:lock")
EOF
}
# Without redis-py, only this part is skipped.
(needs_redis_py && locks_work)

old=$(cat password)
recipe security 'openssl rand'
has other 1
recipe security 'echo "ACL SETUSER default <'
has other 1
eventually prints WRONGPASS nodesync cli AUTH "$old"

for machine in 1 2 3; do
    on $machine recipe security 'sudo install'
    on $machine recipe security "echo 'user app"
    healthy 3
done
prints WRONGPASS nodesync cli AUTH "$old"
prints NOPERM app INFO server
on_each '1 2 3' eval 'echo "user report on >other +@read" >>/etc/nodesync/users.acl'
recipe security 'nodesync cli ACL LOAD'
prints '^report$' nodesync cli ACL USERS
