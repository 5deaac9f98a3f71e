# shellcheck shell=bash
# The machines of docs/guides/three-machines.md, for the scenarios of all guides that use its cluster.
# This shell is the workstation. With MACHINES=namespaces, each machine has its own network and /etc.
# shellcheck source=tests/documents/recipes/common.sh
source "$RECIPES/common.sh"
needs openssl

# on ID COMMAND...: runs the command on a machine, in its home.
on() (
    unset "${!NODESYNC_@}"
    umask 022
    mkdir -p "$RECIPES/machine$1"
    cd "$RECIPES/machine$1"
    HOME=$PWD id=$1 enter "${@:2}"
)

# on_each 'ID...' COMMAND...: runs the command on one machine after the other.
on_each() {
    local machine
    for machine in $1; do on "$machine" "${@:2}"; done
}

# rolling COMMAND...: restarts the three nodes by this command, and waits for each.
rolling() {
    local machine
    for machine in 1 2 3; do
        on $machine "$@"
        healthy 3
    done
}

is_running() {
    [[ -s /var/lib/nodesync/pid && -e /proc/$(cat "/var/lib/nodesync/pid")/exe ]]
}

has_ended() { ! is_running; }

# Stands for systemd: it runs the unit's command as the unit's user. The machine's home gets the
# node's log, and its exit code.
systemctl() {
    local unit=$PROJECT/packaging/nodesync.service command
    case $* in
        daemon-reload) ;;
        'enable --now nodesync' | 'start nodesync')
            if is_running; then return; fi
            # On loopback the settings are not where the unit expects them.
            command=$(sed -n 's|^ExecStart=/usr/bin/\(.*\) /etc.*|\1|p' "$unit")
            {
                sudo -u "$(sed -n 's/^User=//p' "$unit")" \
                    sh -c "echo \$\$ >/var/lib/nodesync/pid && exec $command /etc/nodesync/nodesync.toml" ||
                    echo $? >"$HOME/exit-code"
            } >>"$HOME/journal" 2>&1 &
            eventually bash -c ": >/dev/tcp/10.0.0.${id:?}/5000"
            ;;
        'disable --now nodesync' | 'stop nodesync') end_node TERM ;;
        'restart nodesync') end_node TERM && systemctl start nodesync ;;
        *) return 1 ;;
    esac
}

# end_node SIGNAL: ends the machine's node, if it runs.
end_node() {
    if is_running; then kill "-$1" "$(cat "/var/lib/nodesync/pid")"; fi
    eventually has_ended
    rm -f "/var/lib/nodesync/pid"
}

# Leaves the machine as a new one that has only the package.
wipe() {
    end_node KILL
    rm -rf "/var/lib/nodesync" "/etc/nodesync"
    mkdir "/etc/nodesync"
    nft flush ruleset
}

# confirmed source FILE: runs a block whose `recover` would ask at a terminal.
confirmed() { eval "$(sed 's/nodesync recover/& --yes/' "$2")"; }

# at_terminal COMMAND...: lets `nodesync cli` print its replies as it does at a terminal.
at_terminal() (
    # shellcheck disable=SC2317 # the recipe calls it
    nodesync() { command nodesync "$1" --no-raw "${@:2}"; }
    "$@"
)

# add_setting LINE: adds a line to the machine's settings.
add_setting() { echo "$1" >>"/etc/nodesync/nodesync.toml"; }

print_journals() {
    (($? == 0)) || tail -n 20 "$RECIPES"/machine*/journal || true
}
trap print_journals EXIT

if [[ ${MACHINES:-} == namespaces ]]; then
    # shellcheck source=tests/documents/recipes/namespaces.sh
    source "$RECIPES/namespaces.sh"
else
    enter() {
        mkdir -p "/etc/nodesync" "$HOME/bin"
        PATH=$HOME/bin:$PATH "$@"
    }
    new_machine() { :; }
    install_program() { ln -sf "$1" "$HOME/bin/nodesync"; }
    # A firewall would act on the developer's machine.
    nft() { :; }
    check_firewall() { :; }
fi

# configure 'ID...' 'MEMBER...': steps 2 and 3 of the setup, on these machines.
configure() {
    ids=$2 on_each "$1" recipe three-machines 'sudo install -m 640 -g nodesync'
    ids=$2 on_each "$1" recipe three-machines 'sudo tee'
}

# start 'ID...': step 4 of the setup.
start() {
    on_each "$1" recipe three-machines 'sudo -u nodesync nodesync config'
}

# Steps 1 to 3 of the setup.
prepare_cluster() {
    local machine
    for machine in 1 2 3; do new_machine $machine; done
    recipe three-machines 'cat > admin.sh'
    recipe three-machines 'openssl rand'
    configure '1 2 3' '1 2 3'
}

start_cluster() {
    prepare_cluster
    start '1 2 3'
    healthy 3
}

# Steps 1 and 2 of "Adding a machine".
admit_machine_4() {
    new_machine 4
    recipe operations 'send_node_files 4'
    on_each '1 2 3' recipe operations "sudo sed -i 's/saddr"
    configure 4 '1 2 3 4'
}

# Steps 5 and 6 of docs/guides/lost-cluster.md.
start_new_cluster() {
    on_each '1 2 3' recipe lost-cluster 'sudo systemctl enable'
    healthy 3
    eventually shows recipe lost-cluster 'nodesync status'
}
