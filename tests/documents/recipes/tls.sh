# shellcheck shell=bash
# Renewing the certificates, as in docs/guides/tls.md.
# shellcheck source=tests/documents/recipes/machines.sh
source "$RECIPES/machines.sh"

start_cluster
put greeting hello

recipe tls 'certificate app'
on_each '1 2 3' recipe tls 'sudo install'
for machine in 1 2 3; do
    eventually grep 'New certificates are in use' "$RECIPES/machine$machine/journal"
done
has greeting hello
healthy 3
