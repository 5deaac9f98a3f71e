# shellcheck shell=bash
# Moving slots, adding a group, and a backup of each group, as in docs/sharding.md.
# shellcheck source=tests/documents/released_recipes/early.sh
source "$RECIPES/early.sh"

./run_cluster.sh() { up "$2"; }

recipe sharding './run_cluster.sh --groups' >owners
prints 8192-16383 cat owners
# The slot of `b` is below 8192, so group 2 has it now.
put a old
put b old

# The page has this procedure in words, and docs/recovery.md has the commands.
recipe recovery 'nodesync backup --from'
nodesync backup --from 127.0.0.1:5003 second.backup
put a new
put b new
nodesync cluster stop 5003 5004 5005
rm -r nodesync-data/{5003,5004,5005}
prints 'takes the place of group 2' nodesync restore second.backup 5003 127.0.0.1:5004 127.0.0.1:5005
start_group 5003 5004 5005 --extend 127.0.0.1:5000
has b old
has a new 5003

put b newer
nodesync cluster stop 5000 5001 5002
rm -r nodesync-data/{5000,5001,5002}
prints 'takes the place of group 1' typed recipe recovery '$ nodesync restore'
start_group 5000 5001 5002
has a old 5003
has b newer
healthy 6

nodesync restore second.backup --alone 5006
nodesync 5006 &
has b old 5006
prints '^1$' nodesync cli -p 5006 DBSIZE

typed recipe sharding 'nodesync 5010'
nodesync 5011 127.0.0.1:5010 127.0.0.1:5012 --extend 127.0.0.1:5000 &
nodesync 5012 127.0.0.1:5010 127.0.0.1:5011 --extend 127.0.0.1:5000 &
has b newer 5010
