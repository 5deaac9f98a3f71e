# shellcheck shell=bash
# docs/guides/operations.md: a changed setting, a maintenance, and machines that come and go.
# shellcheck source=tests/documents/recipes/machines.sh
source "$RECIPES/machines.sh"

start_cluster
put key kept

on 1 add_setting 'maxclients = 777'
on 1 recipe operations 'sudo -u nodesync nodesync config'
healthy 3
prints '^777$' nodesync cli --node 10.0.0.1:5000 CONFIG GET maxclients
session recipe operations '$ nodesync member maintenance'

# The old machines reload their firewalls here. A rule that survived that would lock the new one out.
admit_machine_4
start 4
eventually shows recipe operations 'nodesync member promote 4'
on_each '1 2 3' recipe operations 'sudo sed -i "s/^peers'
has key kept 10.0.0.4:5000
healthy 4
eventually lacks peers nodesync status
check_firewall

shows recipe operations 'nodesync member remove'
eventually prints '^77$' cat "$RECIPES/machine4/exit-code"
on 4 recipe operations 'sudo systemctl disable'
on_each '1 2 3' recipe operations 'sudo sed -i -e'
healthy 3
eventually lacks peers nodesync status
lacks 10.0.0.4 on 1 nft list ruleset

on 2 wipe
put later kept
eventually prints '^degraded' nodesync status
shows recipe operations 'nodesync member replace'
configure 2 '1 2 3'
start 2
eventually shows recipe operations 'nodesync member promote 2'
has later kept 10.0.0.2:5000
healthy 3
