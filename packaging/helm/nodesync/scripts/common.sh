# shellcheck shell=sh
# The chart puts this file before each of the other scripts.
set -eu

fail() {
    echo "$*" >&2
    exit 1
}

# address GROUP ID
address() {
    echo "$1-$2.$1.$POD_NAMESPACE.svc:5000"
}

# info ADDRESS FIELD: prints a field of a node's INFO, or nothing if the node does not answer.
info() {
    nodesync cli --node "$1" INFO | tr -d '\r' | sed -n "s/^$2://p"
}

# retry ATTEMPTS COMMAND...: an election or a restart may interrupt any command.
retry() {
    attempts=$1
    shift
    until "$@"; do
        attempts=$((attempts - 1))
        [ "$attempts" -gt 0 ] || fail "This step has failed: $*"
        sleep 2
    done
}
