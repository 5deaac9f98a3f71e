# shellcheck shell=bash
# docs/guides/audit-log.md and the ACL file of docs/guides/security.md.
# shellcheck source=tests/documents/recipes/common.sh
source "$RECIPES/common.sh"
needs redis-cli

grep '^audit-log = ' "$PROJECT/docs/guides/audit-log.md" | sed 's,/.*/,,' >nodesync.toml
nodesync 5000 --config nodesync.toml &
node=$!
put key 1
recipe audit-log 'nodesync cli FLUSHALL'
eventually prints '"event":"flush","user":"default".*"result":"OK"' cat audit.jsonl
kill "$node"
wait "$node"

recipe security 'cat >users.acl'
export NODESYNC_REQUIREPASS=admin-secret
put key 1
session recipe security '$ echo'
prints NOPERM nodesync cli --user app --requirepass app-secret GET key
