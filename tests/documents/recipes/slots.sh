# shellcheck shell=bash
# docs/guides/sharding.md, and the restore of several groups and of one in docs/guides/lost-cluster.md.
# shellcheck source=tests/documents/recipes/machines.sh
source "$RECIPES/machines.sh"

start_cluster
# The slot of `b` is below 8192, that of `a` above.
put a 1
put b 2
at_terminal session recipe sharding '$ nodesync cli CLUSTER'

for machine in 4 5 6; do new_machine $machine; done
recipe sharding 'for id in 4 5 6'
configure '4 5 6' '4 5 6'
ids='1 2 3 4 5 6' on_each '1 2 3 4 5 6' recipe three-machines 'sudo tee'
on_each '4 5 6' recipe sharding "echo 'extend"
healthy 6
eventually shows recipe sharding 'nodesync slots'
shows recipe sharding 'nodesync slots move'
prints OK nodesync cli MSET a 3 b 4
has a 3 10.0.0.4:5000

nodesync backup monday.backup
put a 5
put b 6
scp monday.backup 10.0.0.1:
scp monday.backup 10.0.0.4:
on_each '4 5 6' recipe lost-cluster 'sudo systemctl stop'
on_each '4 5 6' eval 'rm -r /var/lib/nodesync/data'
on 4 eval 'nodesync restore monday.backup --single-group 2 --config /etc/nodesync/nodesync.toml'
start '4 5 6'
has b 4
has a 5 10.0.0.4:5000
healthy 6

on_each '1 2 3 4 5 6' recipe lost-cluster 'sudo systemctl stop'
on_each '1 2 3 4 5 6' recipe lost-cluster 'sudo mv -T /var/lib/nodesync/data /var/lib/nodesync/data.old'
on 1 eval 'nodesync restore monday.backup --groups 2 --group 1 --config /etc/nodesync/nodesync.toml'
on 4 eval 'install -m 644 monday.backup /var/lib/nodesync/'
on 4 recipe lost-cluster 'sudo -u nodesync nodesync restore /var'
start '1 2 3 4 5 6'
has a 3 10.0.0.4:5000
healthy 6

# The command asks at a terminal, and a test has none.
nodesync slots drain 2 --yes
recipe sharding 'nodesync slots remove'
on_each '4 5 6' recipe sharding 'sudo systemctl disable'
healthy 3
has b 4
