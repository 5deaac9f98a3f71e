# shellcheck shell=bash
# Moving data from and to Redis, as in docs/operations.md.
# shellcheck source=tests/documents/recipes/common.sh
source "$RECIPES/common.sh"
needs redis-server redis-cli

nodesync 5000 &
redis-server --port 6379 --bind 127.0.0.1 --save '' &
put ours 1
eventually prints '^OK$' redis-cli -p 6379 SET theirs 2 EX 900

recipe operations 'nodesync import --node'
has theirs 2
prints '^[1-9][0-9]*$' nodesync cli TTL theirs
prints '^1$' redis-cli -p 6379 GET ours
prints theirs cat all.jsonl
