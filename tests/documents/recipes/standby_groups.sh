# shellcheck shell=bash
# Two groups lose all their voters, and go on with their standbys.
# shellcheck source=tests/documents/recipes/common.sh
source "$RECIPES/common.sh"

nodesync 5000 &
first=$!
nodesync 5001 --extend 127.0.0.1:5000 &
second=$!
nodesync 5003 --join 127.0.0.1:5000 --standby yes &
nodesync 5010 --join 127.0.0.1:5001 --standby yes &
healthy 2
nodesync slots move 8192-16383 --to 2
put a upper
put b lower
for port in 5000 5001; do
    eventually prints '^1$' nodesync cli --node "$port" WAIT 1 1000
done
kill -KILL "$first" "$second"

export NODESYNC_NODE=5003
nodesync cluster stop 5003 5010
nodesync recover --yes 5003
nodesync recover --yes 5010 --extend 127.0.0.1:5003
nodesync 5003 &
nodesync 5010 --extend 127.0.0.1:5003 &
has a upper
has b lower 5010
put a new
healthy 2
