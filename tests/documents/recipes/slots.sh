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

# The first group goes back to a backup that has a deleted user, and lacks a user, a library and an index.
prints OK nodesync cli ACL SETUSER fired on
nodesync backup users.backup
scp users.backup 10.0.0.1:
prints 1 nodesync cli ACL DELUSER fired
prints OK nodesync cli ACL SETUSER hired on
prints OK nodesync cli FT.CREATE newer SCHEMA n NUMERIC
prints newer nodesync cli FUNCTION LOAD $'#!lua name=newer\nredis.register_function("f", function() return 7 end)'
eventually prints newer nodesync cli --node 10.0.0.4:5000 FUNCTION LIST
on_each '1 2 3' recipe lost-cluster 'sudo systemctl stop'
on_each '1 2 3' eval 'rm -r /var/lib/nodesync/data'
prints 'deleted users' on 1 eval 'nodesync restore users.backup --single-group 1 --config /etc/nodesync/nodesync.toml'
recipe lost-cluster '(umask 077'
start '1 2 3'
healthy 6
eventually prints fired nodesync cli --node 10.0.0.4:5000 ACL USERS
recipe lost-cluster 'sed -E'
prints '^> user fired' recipe lost-cluster 'nodesync cli ACL LIST'
prints hired nodesync cli ACL USERS
recipe lost-cluster 'nodesync export --backup'
prints '^7$' nodesync cli FCALL f 0
prints newer nodesync cli FT._LIST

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
recipe sharding 'nodesync slots remove 2'
on_each '4 5 6' recipe sharding 'sudo systemctl disable'
healthy 3
has b 4
