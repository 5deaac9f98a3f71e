# shellcheck shell=bash
# The procedures of docs/guides/recovery.md for one lost directory and for a lost majority.
# shellcheck source=tests/documents/recipes/common.sh
source "$RECIPES/common.sh"

# `recover` asks at a terminal, and a test has none.
confirmed() (
    # shellcheck disable=SC2317 # the recipe calls it
    nodesync() { command nodesync "$@" --yes; }
    "$@"
)

up 1
first=$!
put key kept
healthy 3

nodesync cluster kill 5001
eventually prints degraded recipe recovery 'nodesync status --node'
recipe recovery 'mv nodesync-data/5001 5001.old' 2>5001.log &
eventually grep 'Caught up with the log' 5001.log
healthy 3
has key kept 5001

nodesync cluster kill 5001
rm -r 5001.old
recipe recovery 'nodesync member replace' &
eventually test -d 5001.old
healthy 3
has key kept 5001

recipe recovery 'nodesync cluster stop all'
wait $first || true
rm -r nodesync-data/5002
recipe recovery 'nodesync check nodesync-data/5000 nodesync-data/5001'
recipe recovery 'mv nodesync-data/5001 5001.lost'
confirmed recipe recovery 'nodesync recover 5000 127'
up 1
second=$!
healthy 3
has key kept 5002

nodesync cluster stop all
wait $second || true
confirmed recipe recovery 'nodesync recover 5000'
nodesync 5000 &
healthy 1
has key kept
