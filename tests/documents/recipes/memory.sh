# shellcheck shell=bash
# The sessions of docs/guides/eviction.md and docs/guides/tiering.md with their replies.
# shellcheck source=tests/documents/recipes/common.sh
source "$RECIPES/common.sh"
needs redis-cli

up 1
session recipe eviction '$ redis-cli -p 5000 CONFIG'
session recipe tiering '$ redis-cli -p 5000 CONFIG'
