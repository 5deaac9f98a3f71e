# shellcheck shell=bash
# The README's session with its replies, and its Python program.
# shellcheck source=tests/documents/recipes/common.sh
source "$RECIPES/common.sh"
needs redis-cli

up 1
eventually prints 5002 nodesync cli LEADER
session recipe README '$ PATH='
healthy 3

needs_redis_py
prints '^1$' python recipe README 'import redis'
has invoice 1
