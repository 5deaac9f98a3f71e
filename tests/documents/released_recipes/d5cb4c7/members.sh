# shellcheck shell=bash
# Starting, adding, replacing and removing nodes, as in docs/operations.md.
# shellcheck source=tests/documents/released_recipes/early.sh
source "$RECIPES/early.sh"

typed recipe operations 'nodesync 5000 2='
start_other_members

nodesync cluster kill 5001
rm -r nodesync-data/5001
typed recipe operations 'nodesync member replace 5001'
has key kept 5001
healthy 4

typed recipe operations 'nodesync 5003 --join'
has key kept 10.0.0.4:5003
healthy 4
