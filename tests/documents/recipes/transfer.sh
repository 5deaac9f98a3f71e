# shellcheck shell=bash
# Moving data from and to Redis, as in docs/guides/moving-data.md.
# shellcheck source=tests/documents/recipes/common.sh
source "$RECIPES/common.sh"

exchanges_keys recipe moving-data 'nodesync import --node 5000 --from-redis 127'
prints theirs cat all.jsonl
