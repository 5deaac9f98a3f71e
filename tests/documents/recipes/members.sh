# shellcheck shell=bash
# Starting, adding, removing and moving nodes, as in docs/guides/operations.md.
# shellcheck source=tests/documents/recipes/common.sh
source "$RECIPES/common.sh"

echo secret >password
recipe operations 'export NODESYNC_REQUIREPASS_FILE'
export NODESYNC_NODE=10.0.0.2:5000

# on NAME COMMAND...: runs the command in a machine's directory.
on() (
    mkdir -p "$1"
    cp password "$1"
    cd "$1"
    "${@:2}"
)

on 1 recipe operations 'nodesync 5000 2=' &
on 2 nodesync 5000 1=10.0.0.1:5000 3=10.0.0.3:5000 --id 2 --bind 10.0.0.2 &
on 3 nodesync 5000 1=10.0.0.1:5000 2=10.0.0.2:5000 --id 3 --bind 10.0.0.3 &
put key kept
healthy 3

on 4 recipe operations 'nodesync 5000 --id 4' 2>4.log &
fourth=$!
has key kept 10.0.0.4:5000
recipe operations 'nodesync member promote'
healthy 4
prints 10.0.0.4:5000 recipe operations 'nodesync member list'

recipe operations 'nodesync member remove'
code=0
wait $fourth || code=$?
((code == 77))
healthy 3

kill "$(nodesync cli --node 10.0.0.1:5000 INFO server | sed -n 's/^process_id:\([0-9]*\).*/\1/p')"
eventually nodesync check 1/nodesync-data/5000
cp -r 1 9
on 9 recipe operations 'nodesync 5000 --id 1 --bind' &
eventually prints 10.0.0.9:5000 nodesync member list
recipe operations 'nodesync member move'
healthy 3
has key kept 10.0.0.9:5000
