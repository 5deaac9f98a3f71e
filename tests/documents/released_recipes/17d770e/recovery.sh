# shellcheck shell=bash
# The procedures of docs/recovery.md.
# shellcheck source=tests/documents/released_recipes/early.sh
source "$RECIPES/early.sh"

start_group 5000 5001 5002
put deleted old
put overwritten old
recipe recovery 'nodesync backup --from'
nodesync cli DEL deleted
put overwritten new
prints '^imported 1 of 2 keys' typed recipe recovery '$ nodesync export'
has deleted old

healthy 3
nodesync cluster kill 5001
eventually prints '^degraded' typed recipe monitoring '$ nodesync status'
typed recipe recovery 'mv nodesync-data/5001 5001.old' 2>5001.log
eventually grep 'Caught up with the log' 5001.log
healthy 3

nodesync cluster kill 5001
rm -r 5001.old
typed recipe recovery 'nodesync member replace'
has overwritten new 5001
healthy 3

recipe recovery 'nodesync cluster stop all'
prints '^Most complete: nodesync-data/' typed recipe recovery '$ nodesync check'
recipe recovery 'mv nodesync-data/5001 5001.lost'
prints 'Recovered 2 keys' typed recipe recovery '$ nodesync recover'
start_group 5000 5001 5002
has overwritten new 5002

prints sound recipe recovery 'nodesync backup inspect'
recipe recovery 'nodesync cluster stop all mv'
prints '^Restored 2 keys as of index' typed recipe recovery '$ nodesync restore'
start_group 5000 5001 5002
has overwritten old 5002

nodesync cluster stop all
typed recipe recovery 'nodesync recover 5000'
nodesync 5000 &
healthy 1

printf 'port = 5003\ndir = "service"\n' | tee node.toml >"/etc/nodesync/nodesync.toml"
prints '^maxmemory = "2gb"' typed recipe configuration '$ nodesync config check'
recipe recovery 'sudo -u nodesync'
nodesync --config node.toml &
has overwritten old 5003
