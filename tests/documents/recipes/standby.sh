# shellcheck shell=bash
# docs/guides/standby.md: a standby that changes its role, and outlives all voters.
# shellcheck source=tests/documents/recipes/machines.sh
source "$RECIPES/machines.sh"

start_cluster
put key kept

admit_machine_4
on 4 recipe guides/standby "sudo sed -i 's/^peers"
has key kept 10.0.0.4:5000
healthy 3
eventually shows recipe guides/standby 'nodesync member list'
session recipe guides/standby '$ nodesync member promote'
healthy 3
eventually lacks peers nodesync status

put last copied
has last copied 10.0.0.4:5000
eventually prints '^3$' nodesync cli --node 10.0.0.3:5000 WAIT 3 1000
on_each '1 2 3' end_node KILL
export NODESYNC_NODE=10.0.0.4:5000
prints 'are LOST' on 4 confirmed recipe guides/standby 'sudo systemctl stop'
has last copied
put key new

# The old voters return by mistake. They form a second cluster, and must not stop the new one.
start '1 2 3'
has key kept 10.0.0.1:5000
has key new

on_each '1 2 3' wipe
send_node_files 1
send_node_files 2
configure '1 2' '1 2 4'
start '1 2'
healthy 3
has key new 10.0.0.1:5000
