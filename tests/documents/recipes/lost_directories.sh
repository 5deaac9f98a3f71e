# shellcheck shell=bash
# One lost directory in docs/guides/recovery.md, and a survivor in docs/guides/lost-cluster.md.
# shellcheck source=tests/documents/recipes/machines.sh
source "$RECIPES/machines.sh"

start_cluster
put key kept
put other kept

on 2 recipe recovery 'sudo systemctl stop'
eventually grep 'Caught up with the log' "$RECIPES/machine2/journal"
healthy 3
has key kept 10.0.0.2:5000

# Machine 3 is lost, and node 1 is the chosen survivor.
has key kept 10.0.0.1:5000
on 3 wipe
on_each '1 2' recipe lost-cluster 'sudo systemctl stop'
send_node_files 3
configure 3 '1 2 3'
shows on 1 recipe lost-cluster 'sudo -u nodesync nodesync check'
on 2 recipe lost-cluster 'sudo mv -T /var/lib/nodesync/data /var/lib/nodesync/data.old'
shows on 1 confirmed recipe lost-cluster 'sudo -u nodesync nodesync recover'
start_new_cluster
has key kept 10.0.0.3:5000

# The survivor serves alone until the new machines are there.
on_each '2 3' wipe
on 1 systemctl stop nodesync
on 1 eval 'sudo -u nodesync nodesync recover --yes --peers "" --config /etc/nodesync/nodesync.toml'
start 1
put later kept
send_node_files 2
send_node_files 3
configure '2 3' '1 2 3'
start '2 3'
healthy 3
has later kept 10.0.0.3:5000
