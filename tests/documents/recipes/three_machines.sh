# shellcheck shell=bash
# docs/guides/three-machines.md from top to bottom, then a restore with the settings of the service.
# shellcheck source=tests/documents/recipes/common.sh
source "$RECIPES/common.sh"
needs openssl redis-cli

# on ID COMMAND...: runs the command on a machine, in its home.
on() (
    export HOME=$RECIPES/machine$1
    unset "${!NODESYNC_@}"
    mkdir -p "$HOME"
    cd "$HOME"
    id=$1 enter "${@:2}"
)

# Stands for systemd: it runs the unit's command as the unit's user.
systemctl() {
    local unit=$PROJECT/packaging/nodesync.service command
    case $* in
        daemon-reload) ;;
        'enable --now nodesync')
            # On loopback the settings are not where the unit expects them.
            command=$(sed -n 's|^ExecStart=/usr/bin/\(.*\) /etc.*|\1|p' "$unit")
            sudo -u "$(sed -n 's/^User=//p' "$unit")" \
                sh -c "echo \$\$ >/var/lib/nodesync/pid && exec $command /etc/nodesync/nodesync.toml" &
            ;;
        'stop nodesync')
            kill "$(cat "/var/lib/nodesync/pid")"
            eventually prints refused bash -c "echo >/dev/tcp/10.0.0.${id:?}/5000"
            ;;
        *) return 1 ;;
    esac
}

if [[ ${MACHINES:-} == namespaces ]]; then
    # shellcheck source=tests/documents/recipes/namespaces.sh
    source "$RECIPES/namespaces.sh"
else
    enter() {
        mkdir -p "/etc/nodesync"
        "$@"
    }
    # A firewall would act on the developer's machine.
    nft() { :; }
fi

recipe three-machines 'umask 077'
umask 022
for machine in 1 2 3; do
    on $machine recipe three-machines 'sudo install -m 640'
    on $machine recipe three-machines 'sudo tee'
    on $machine recipe three-machines 'sudo -u nodesync'
done

check() {
    recipe three-machines 'export NODESYNC_NODE' >checked
    prints '^healthy' cat checked && prints '^OK$' cat checked
}
eventually check
if [[ ${MACHINES:-} == namespaces ]]; then check_firewall; fi

on 3 recipe three-machines 'sudo systemctl stop'
eventually prints '^hello$' recipe three-machines 'nodesync cli GET'
recipe three-machines 'nodesync backup'
put greeting later

for machine in 1 2; do on $machine systemctl stop nodesync; done
for machine in 1 2 3; do on $machine eval 'mv /var/lib/nodesync/data old'; done
install -m 644 monday.backup "$RECIPES/machine1"
on 1 recipe backups 'sudo -u nodesync'
for machine in 1 2 3; do on $machine systemctl enable --now nodesync; done
has greeting hello 10.0.0.3:5000
