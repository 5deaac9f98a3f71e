# shellcheck shell=bash
# Moving data from and to Redis, as in docs/guides/moving-data.md.
# shellcheck source=tests/documents/recipes/common.sh
source "$RECIPES/common.sh"

exchanges_keys recipe moving-data 'nodesync import --node 5000 --from-redis 127'
prints theirs cat all.jsonl

# A killed `import --follow` has left this TTL: 900 s, and the time that the tool adds.
prints '^1$' nodesync cli EXPIRE theirs 7000000000900
recipe moving-data 'nodesync import --node 5000 --release-ttls'
prints '^[1-9][0-9]{0,2}$' nodesync cli TTL theirs
