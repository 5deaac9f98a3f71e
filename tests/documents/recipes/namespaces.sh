# shellcheck shell=bash
# Makes the machines of machines.sh. Each has a network namespace, and private copies of the
# directories that the manual writes to. This shell, the workstation, is in namespaces of its own
# too, so nothing reaches the real network or outlives the test.

ip link set lo up
ip link add switch type bridge
ip link set switch up
ip address add 10.0.1.1/16 dev switch
# The firewalls admit the first address, and not this one.
ip address add 10.0.2.1/16 dev switch

# An overlay cannot keep its changes on every file system.
mkdir "$RECIPES/layers"
mount -t tmpfs layers "$RECIPES/layers"

# Runs in a machine's new namespaces, and keeps them alive.
boot() {
    local dir layer
    umask 022
    for dir in /etc /usr/bin /var/lib /var/log; do
        layer=$RECIPES/layers/$1$dir
        mkdir -p "$layer/upper" "$layer/work"
        mount -t overlay overlay -o "lowerdir=$dir,upperdir=$layer/upper,workdir=$layer/work" "$dir"
    done
    # The developer's machine may have the package.
    rm -rf /etc/nodesync /var/lib/nodesync
    sed -i '/^nodesync:/d' /etc/passwd /etc/shadow /etc/group /etc/gshadow
    mkdir -p /etc/systemd/system
    ip link set lo up
    echo $$ >"$RECIPES/layers/$1.pid"
    exec sleep infinity
}

sudo() {
    if [[ $1 == -u ]]; then
        setpriv --reuid "$2" --regid "$2" --clear-groups --reset-env "${@:3}"
    else
        "$@"
    fi
}

enter() {
    PATH=/usr/sbin:/usr/bin:/sbin:/bin nsenter --target "$(cat "$RECIPES/layers/${id:?}.pid")" --net --mount \
        --wdns="$PWD" bash -euo pipefail -c '"$@"' machine "$@"
}

install_program() { install "$1" /usr/bin/nodesync; }

export -f add_setting boot confirmed end_node eventually has_ended install_program is_running prints sudo systemctl wipe

# The nodes answer the workstation's network, and drop what comes from another one.
check_firewall() {
    local machine knock='import socket, sys; socket.create_connection((sys.argv[2], 5000), 2, (sys.argv[1], 0))'
    for machine in 1 2 3; do
        eventually python3 -c "$knock" 10.0.1.1 10.0.0.$machine
        prints 'timed out' python3 -c "$knock" 10.0.2.1 10.0.0.$machine
        # Other ports stay open to that network: the machine itself refuses.
        eventually prints refused python3 -c "${knock/5000/22}" 10.0.2.1 10.0.0.$machine
    done
}

# new_machine ID: boots a machine, and installs the program and its service.
new_machine() {
    unshare --net --mount bash -euc "boot $1" &
    eventually test -s "$RECIPES/layers/$1.pid"
    ip link add "port$1" type veth peer name eth0 netns $!
    ip link set "port$1" master switch up
    on "$1" ip address add "10.0.0.$1/16" dev eth0
    on "$1" ip link set eth0 up

    on "$1" ln -s "$PROJECT/packaging" packaging
    on "$1" mkdir -p target/release
    on "$1" ln -s "$PROGRAM" target/release/nodesync
    on "$1" recipe install 'sudo install target'
}
