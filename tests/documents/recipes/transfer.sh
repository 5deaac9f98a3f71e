# shellcheck shell=bash
# Moving data from and to Redis, as in docs/guides/operations.md.
# shellcheck source=tests/documents/recipes/common.sh
source "$RECIPES/common.sh"

exchanges_keys recipe operations 'nodesync import --node'
prints theirs cat all.jsonl
