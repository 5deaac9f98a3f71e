# shellcheck shell=bash
# docs/guides/audit-log.md.
# shellcheck source=tests/documents/recipes/common.sh
source "$RECIPES/common.sh"

grep '^audit-log = ' "$PROJECT/docs/guides/audit-log.md" | sed 's,/.*/,,' >nodesync.toml
nodesync 5000 --config nodesync.toml &
node=$!
put key 1
recipe audit-log 'nodesync cli FLUSHALL'
eventually prints '"event":"flush","user":"default".*"result":"OK"' cat audit.jsonl
kill "$node"
wait "$node"
