# shellcheck shell=bash
# Three voters in three zones, a maintenance, and a standby that outlives all voters.
# shellcheck source=tests/documents/recipes/common.sh
source "$RECIPES/common.sh"

recipe operations 'nodesync 5000 127'
put key kept
healthy 3
eventually prints ' leader .* eu-1c$' nodesync status
prints '^well +zones +3 voters in 3 zones' nodesync doctor

session recipe operations '$ nodesync member maintenance 5002 on'
eventually prints '^healthy.* leader 5001$' nodesync status
prints '5002 is in maintenance' nodesync status
session recipe operations '$ nodesync member maintenance 5002 off'
eventually prints '^healthy.* leader 5002$' nodesync status

recipe guides/standby 'nodesync 5003 --join' &
has key kept 5003
healthy 3
prints '^5003 +standby ' recipe guides/standby 'nodesync member list'
session recipe guides/standby '$ nodesync member promote'
prints '^well +zones +3 voters in 3 zones' nodesync doctor

put last copied
eventually prints '^3$' nodesync cli --node 5002 WAIT 3 1000
for port in 5000 5001 5002; do
    kill -KILL "$(nodesync cli --node "$port" INFO server | sed -n 's/^process_id:\([0-9]*\).*/\1/p')"
done
export NODESYNC_NODE=5003
prints 'are LOST' recipe guides/standby 'nodesync cluster stop 5003'
recipe guides/standby 'nodesync 5003 --avail' &
has last copied
put key new

# The old voters return by mistake. They form a second cluster, and must not stop the new one.
recipe operations 'nodesync 5000 127'
has key kept 5000
has key new
recipe guides/standby 'nodesync 5004 --join'
healthy 3
has key new 5005
