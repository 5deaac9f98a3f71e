# shellcheck shell=bash
# The nodes of one machine, backups and a lost majority, as in docs/operations.md.
# shellcheck source=tests/documents/released_recipes/early.sh
source "$RECIPES/early.sh"

start_group 5000 5001 5002 --lab yes
put key old
prints sound recipe operations 'nodesync backup --from 127'
put key new

prints 5001 recipe operations 'nodesync cluster list'
eventually prints '^5002$' recipe operations 'nodesync cluster leader'
recipe operations 'nodesync cluster cut leader'
eventually prints 5001 nodesync cli LEADER
recipe operations 'nodesync cluster heal'
healthy 3
recipe operations 'nodesync cluster stop 5001'
eventually prints '^degraded' typed recipe operations '$ nodesync status'

recipe operations 'nodesync cluster stop all'
prints '^Most complete' recipe operations 'nodesync check nodesync-data'
typed recipe operations 'nodesync recover 5000'
rm -r nodesync-data/{5001,5002}
start_group 5000 5001 5002
has key new 5002

nodesync cluster stop all
rm -r nodesync-data
recipe operations 'nodesync restore monday'
start_group 5000 5001 5002
has key old 5002
