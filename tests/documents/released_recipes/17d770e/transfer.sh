# shellcheck shell=bash
# Moving data from and to Redis, as in docs/operations.md.
# shellcheck source=tests/documents/released_recipes/early.sh
source "$RECIPES/early.sh"

exchanges_keys recipe operations 'nodesync import --to'
