# shellcheck shell=bash
# docs/guides/upgrading.md, from the program of the last release, which OLD_PROGRAM names.
# shellcheck source=tests/documents/recipes/machines.sh
source "$RECIPES/machines.sh"

# Stands for the package manager. The last argument is the package.
apt() {
    case ${*: -1} in
        *_0.4.0-*) install_program "${OLD_PROGRAM:?}" ;;
        *) install_program "$PROGRAM" ;;
    esac
}
export -f apt

# all_show VERSION LEVEL: waits until the three members show both.
all_show() {
    eventually eval "[[ \$(nodesync status | grep -Ec ' $1[^ ]* +$2 ') == 3 ]]"
}

prepare_cluster
on_each '1 2 3' install_program "$OLD_PROGRAM"
ln -sf "$OLD_PROGRAM" "$RECIPES/bin/nodesync"
start '1 2 3'
put key old
healthy 3
all_show 0.4.0 10

eventually shows recipe upgrading 'nodesync status &&'
ln -sf "$PROGRAM" "$RECIPES/bin/nodesync"
on_each '1 2 3' recipe upgrading "echo 'feature-level"
on 1 recipe upgrading 'sudo apt install -o'
eventually shows recipe upgrading 'nodesync status'
for machine in 2 3; do
    on $machine recipe upgrading 'sudo apt install -o'
    healthy 3
done
all_show 0.5.0 10
put key new

rolling recipe upgrading 'sudo apt install --allow-downgrades'
all_show 0.4.0 10
has key new

rolling recipe upgrading 'sudo apt install -o'
rolling recipe upgrading 'sudo sed'
all_show 0.5.0 11
has key new

# The way back after the level has risen.
on_each '1 2 3' recipe lost-cluster 'sudo systemctl stop'
on_each '1 2 3' install_program "$OLD_PROGRAM"
on_each '1 2 3' recipe lost-cluster 'sudo mv -T /var/lib/nodesync/data /var/lib/nodesync/data.old'
cp before-upgrade.backup "$RECIPES/machine1/monday.backup"
on 1 recipe lost-cluster 'sudo install'
start_new_cluster
has key old
