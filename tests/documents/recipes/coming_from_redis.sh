# shellcheck shell=bash
# From Redis to a cluster and back, as in docs/guides/coming-from-redis.md. The leader is lost in between.
# shellcheck source=tests/documents/recipes/common.sh
source "$RECIPES/common.sh"
needs redis-server redis-cli

nodesync 5000 127.0.0.1:5001 127.0.0.1:5002 --feed-memory 256mb &
nodesync 5001 127.0.0.1:5000 127.0.0.1:5002 --feed-memory 256mb &
nodesync 5002 127.0.0.1:5000 127.0.0.1:5001 --feed-memory 256mb &
leader=$!
redis-server --port 6379 --bind 127.0.0.1 --save '' --repl-diskless-sync-delay 0 &
eventually prints '^OK$' redis-cli -p 6379 SET before 1 EX 900
healthy 3

recipe coming-from-redis 'nodesync migrate --node 5000 --from-redis 127.0.0.1:6379 --check --switch --keep-replica'
recipe coming-from-redis 'redis-cli -p 6379 CONFIG SET repl-backlog-size'
has before 1
prints '^source 127.0.0.1:6379: link up' nodesync status
prints READONLY nodesync cli SET ours 1

# Going back from the copy leaves the source as it was, and allows another attempt.
prints '^OK$' recipe coming-from-redis 'nodesync cli --node 5000 REPLICAOF NO ONE FORCE'
nodesync cli FLUSHALL
nodesync cli FUNCTION FLUSH
prints '^1$' redis-cli -p 6379 GET before
recipe coming-from-redis 'redis-cli -p 6379 CONFIG SET repl-backlog-size'
has before 1

# A switch that cannot stop the source's writers must leave the link alone.
redis-cli -p 6379 CONFIG SET requirepass secret
prints NOAUTH recipe coming-from-redis 'nodesync migrate --node 5000 --from-redis 127.0.0.1:6379 --switch --keep'
prints READONLY nodesync cli SET ours 1
REDISCLI_AUTH=secret redis-cli -p 6379 CONFIG SET requirepass ''

redis-cli -p 6379 -n 3 RPUSH last a b
recipe coming-from-redis 'nodesync migrate --node 5000 --from-redis 127.0.0.1:6379 --switch --keep'
prints READONLY redis-cli -p 6379 SET late 1
put ours 1
kill -9 "$leader"
put ours 2

recipe coming-from-redis 'nodesync migrate --node 5000 --from-redis 127.0.0.1:6379 --switch-back'
prints READONLY nodesync cli SET ours 3
prints '^3$' redis-cli -p 6379 INCR ours
prints '^2$' redis-cli -p 6379 -n 3 LLEN last

# Redis keeps its newer data until the fence is lifted.
recipe coming-from-redis 'redis-cli -p 6379 REPLICAOF'
eventually prints 'cannot feed a replica of Redis' nodesync status
prints '^3$' redis-cli -p 6379 GET ours
nodesync cli REPLICAOF NO ONE
eventually prints '^2$' redis-cli -p 6379 GET ours

put exported 1
prints 'not RDB' nodesync export --node 5000 json.rdb
recipe coming-from-redis 'nodesync export'
eventually prints '^role:master' redis-cli -p 6379 INFO replication
eventually nodesync compare --node 5000 --with 127.0.0.1:6379
