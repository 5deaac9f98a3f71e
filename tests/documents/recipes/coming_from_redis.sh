# shellcheck shell=bash
# From Redis to a cluster and back, as in docs/guides/coming-from-redis.md.
# shellcheck source=tests/documents/recipes/common.sh
source "$RECIPES/common.sh"
needs redis-server redis-cli

nodesync 5000 &
redis-server --port 6379 --bind 127.0.0.1 --save '' --repl-diskless-sync-delay 0 &
eventually prints '^OK$' redis-cli -p 6379 SET before 1 EX 900
eventually prints '^0$' nodesync cli HLEN none

recipe coming-from-redis 'redis-cli -p 6379 CONFIG SET repl-backlog-size'
has before 1
healthy 1
prints '^source 127.0.0.1:6379: link up' nodesync status
prints READONLY nodesync cli SET ours 1

# A switch that cannot stop the source's writers must leave the link alone.
redis-cli -p 6379 CONFIG SET requirepass secret
prints NOAUTH recipe coming-from-redis 'nodesync migrate --node 5000 --from-redis 127.0.0.1:6379 --switch'
prints READONLY nodesync cli SET ours 1
REDISCLI_AUTH=secret redis-cli -p 6379 CONFIG SET requirepass ''

redis-cli -p 6379 -n 3 RPUSH last a b
recipe coming-from-redis 'nodesync migrate --node 5000 --from-redis 127.0.0.1:6379 --switch'
prints NOREPLICAS redis-cli -p 6379 SET late 1
recipe coming-from-redis 'nodesync compare'
prints '^OK$' nodesync cli SET ours 1

prints 'not RDB' nodesync export --node 5000 json.rdb
recipe coming-from-redis 'nodesync export'
eventually prints '^1$' redis-cli -p 6379 GET ours
prints '^2$' redis-cli -p 6379 -n 3 LLEN last
recipe coming-from-redis 'nodesync compare'
