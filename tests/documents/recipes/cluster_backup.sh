# shellcheck shell=bash
# Restoring the backup of one group to two, as in docs/guides/backups.md.
# shellcheck source=tests/documents/recipes/common.sh
source "$RECIPES/common.sh"

up 1
first=$!
put a 1
put b 2
nodesync backup monday.backup
kill $first
wait $first || true
rm -r nodesync-data

recipe backups 'nodesync restore monday.backup --groups'
nodesync 5000 127.0.0.1:5001 127.0.0.1:5002 &
nodesync 5001 127.0.0.1:5000 127.0.0.1:5002 &
nodesync 5002 127.0.0.1:5000 127.0.0.1:5001 &
nodesync 5010 127.0.0.1:5011 127.0.0.1:5012 --extend 127.0.0.1:5000 &
nodesync 5011 127.0.0.1:5010 127.0.0.1:5012 --extend 127.0.0.1:5000 &
nodesync 5012 127.0.0.1:5010 127.0.0.1:5011 --extend 127.0.0.1:5000 &
has a 1 5010
has b 2
healthy 6
prints 8192-16383 nodesync slots
