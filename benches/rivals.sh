#!/usr/bin/env bash
# Compares NodeSync with Redis, Valkey, etcd and a fixed commit of its own on this machine, and prints
# medians as a Markdown table.
#
#   benches/rivals.sh [--collections | --applications | --json | --streams] [--rounds N] [--quick]
#                     [--only nodesync,redis,etcd] [--skip WORDS] [--servers FILES] [--node-args FLAGS] [--report DIR]
#   benches/rivals.sh --zones [--rtt-us N] [--sync-us N] [--binary FILE] [--help]
#
# A round takes a few minutes. Needs redis-server or valkey-server, and etcd, and leaves out what is
# missing (Debian and Ubuntu: apt-get install redis-server etcd-server). --servers or RIVAL_SERVERS names
# other builds of Redis and Valkey, such as conda-forge's. BASELINE names another commit, or none.
# NODESYNC and RIVALS_BENCH name a program and a driver that are built already.
# benches/rivals/main.rs describes the measurements, and benches/zones/ those on a delayed network.
set -euo pipefail

root=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)
target=${CARGO_TARGET_DIR:-$root/target}
# shellcheck source=benches/programs.sh
source "$root/benches/programs.sh"
if [[ " $* " == *" --zones "* ]]; then
    [[ " $* " =~ \ --(binary|help)[\ =] ]] || build NODESYNC
    mkdir -p "$target"
    export NODE_PATH=$root/target/node/node_modules${NODE_PATH:+:$NODE_PATH}
    export PYTHONPATH=$root/benches
    exec python3 -B "$root/benches/zones/main.py" --binary "${NODESYNC:-}" --dir "$target" "$@"
fi
build NODESYNC RIVALS_BENCH

# Always the same commit: beside the latest one, small losses would add up unseen.
commit=${BASELINE:-e1fc121} baseline=()
if [ "$commit" = none ]; then
    :
elif program=$(build_commit "$commit"); then
    baseline=(--baseline "$program")
else
    echo "rivals: NOT MEASURED: the baseline, as the commit $commit cannot be built here" >&2
fi
exec "$RIVALS_BENCH" --binary "$NODESYNC" --dir "$target" "${baseline[@]}" "$@"
