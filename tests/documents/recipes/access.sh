# shellcheck shell=bash
# docs/guides/audit-log.md and docs/guides/acl-file.md.
# shellcheck source=tests/documents/recipes/common.sh
source "$RECIPES/common.sh"
needs redis-cli

recipe audit-log 'nodesync 5000'
node=$!
put key 1
recipe audit-log 'nodesync cli FLUSHALL'
eventually prints '"event":"flush","user":"default".*"result":"OK"' cat audit.jsonl
kill "$node"
wait "$node"

recipe acl-file 'cat >users.acl'
export NODESYNC_REQUIREPASS=admin-secret
put key 1
session recipe acl-file '$ echo'
prints NOPERM nodesync cli --user app --requirepass app-secret GET key
