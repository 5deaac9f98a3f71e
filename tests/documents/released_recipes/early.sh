# shellcheck shell=bash
# What the scenarios for the manuals of d5cb4c7 and 17d770e share.
# shellcheck source=tests/documents/recipes/common.sh
source "$RECIPES/common.sh"

# recipes.rs moves the manual's paths to the home directory.
export HOME=$PWD
mkdir "/etc/nodesync"
echo secret >"/etc/nodesync/password"

# typed source FILE: runs a block as its reader would. Of a session it takes the lines that begin with `$ `.
# A node gets a terminal of its own, and `recover` gets its confirmation.
typed() {
    local lines
    lines=$(sed -n 's/^ *\$ //p' "$2")
    eval "$(sed -E 's/^ *nodesync [0-9].*/& \&/; s/^ *nodesync recover .*/& --yes/' <<<"${lines:-$(<"$2")}")"
}

# start_group PORT PORT PORT [FLAG...]: starts three members.
start_group() {
    nodesync "$1" "127.0.0.1:$2" "127.0.0.1:$3" "${@:4}" &
    nodesync "$2" "127.0.0.1:$1" "127.0.0.1:$3" "${@:4}" &
    nodesync "$3" "127.0.0.1:$1" "127.0.0.1:$2" "${@:4}" &
}

# Starts the peers of the manual's first node, and the member 5001, which the manual removes.
start_other_members() {
    export NODESYNC_REQUIREPASS_FILE=/etc/nodesync/password NODESYNC_NODE=10.0.0.2:5000
    nodesync 5000 1=10.0.0.1:5000 3=10.0.0.3:5000 --id 2 --bind 10.0.0.2 --dir 2 &
    nodesync 5000 1=10.0.0.1:5000 2=10.0.0.2:5000 --id 3 --bind 10.0.0.3 --dir 3 &
    put key kept
    nodesync 5001 --join 10.0.0.1:5000 &
    healthy 4
}
