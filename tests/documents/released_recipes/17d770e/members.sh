# shellcheck shell=bash
# Starting, adding, removing and moving nodes, as in docs/operations.md.
# shellcheck source=tests/documents/released_recipes/early.sh
source "$RECIPES/early.sh"

typed recipe operations 'nodesync 5000 2='
first=$!
start_other_members
typed recipe operations 'nodesync 5003 --join'
recipe operations 'nodesync member remove'
healthy 4
prints 10.0.0.4:5003 recipe operations 'nodesync member list'
eventually recipe operations 'nodesync status 10'

kill $first
wait $first
typed recipe operations 'nodesync 5000 --id 1'
eventually prints 10.0.0.9:5000 nodesync member list
recipe operations 'nodesync member move'
has key kept 10.0.0.9:5000
