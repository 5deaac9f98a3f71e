# shellcheck shell=bash
# The sessions of eviction.md, sharing.md and tiering.md in docs/guides, with their replies.
# shellcheck source=tests/documents/recipes/common.sh
source "$RECIPES/common.sh"
needs redis-cli

up 1
session recipe eviction '$ redis-cli -p 5000 CONFIG'
session recipe sharing '$ redis-cli -p 5000 ACL'
session recipe sharing '$ redis-cli -p 5000 CONFIG SET maxmemory-quota'
session recipe sharing '$ redis-cli -p 5000 CONFIG SET maxclients-per-user'
session recipe tiering '$ redis-cli -p 5000 CONFIG'
