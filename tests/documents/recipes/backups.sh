# shellcheck shell=bash
# docs/guides/backups.md, and the restore of a backup and the way back in docs/guides/lost-cluster.md.
# shellcheck source=tests/documents/recipes/machines.sh
source "$RECIPES/machines.sh"

start_cluster
put deleted old
put overwritten old
shows recipe backups 'nodesync backup monday'

nodesync cli DEL deleted
put overwritten new
shows recipe backups 'nodesync export --backup'
has deleted old
has overwritten new

on_each '1 2 3' recipe lost-cluster 'sudo systemctl stop'
on_each '1 2 3' recipe lost-cluster 'sudo mv -T /var/lib/nodesync/data /var/lib/nodesync/data.old'
scp monday.backup 10.0.0.1:
shows on 1 recipe lost-cluster 'sudo install'
start_new_cluster
has overwritten old 10.0.0.3:5000

on_each '1 2 3' recipe lost-cluster 'sudo systemctl stop'
on_each '1 2 3' recipe lost-cluster 'sudo mv -T /var/lib/nodesync/data /var/lib/nodesync/data.restored'
start_new_cluster
has overwritten new
