#!/usr/bin/env bash
# Compares NodeSync with Redis, Valkey, etcd and a fixed commit of its own on this machine, and prints
# medians as a Markdown table.
#
#   benches/rivals.sh [--collections | --applications | --json | --streams] [--rounds N] [--quick]
#                     [--only nodesync,redis,etcd] [--servers FILES] [--node-args FLAGS] [--report DIR]
#   benches/rivals.sh --zones [--rtt-us N] [--sync-us N] [--binary FILE] [--help]
#
# A round takes a minute or two. Needs redis-server or valkey-server, and etcd, and leaves out what is
# missing (Debian and Ubuntu: apt-get install redis-server etcd-server). --servers or RIVAL_SERVERS names
# other builds of Redis and Valkey, such as conda-forge's. BASELINE names another commit, or none.
# benches/rivals/main.rs describes the measurements, and benches/zones/ those on a delayed network.
set -euo pipefail

root=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)
manifest=$root/Cargo.toml format=json-render-diagnostics target=${CARGO_TARGET_DIR:-$root/target}
if [[ " $* " == *" --zones "* ]]; then
    [[ " $* " =~ \ --(binary|help)[\ =] ]] || cargo build --release --manifest-path "$manifest"
    mkdir -p "$target"
    export NODE_PATH=$root/target/node/node_modules${NODE_PATH:+:$NODE_PATH}
    exec python3 -B "$root/benches/zones/main.py" --binary "$target/release/nodesync" --dir "$target" "$@"
fi
built=$(cargo bench -p nodesync-benches --manifest-path "$manifest" --bench rivals --no-run --message-format=$format)
bench=$(sed -n 's|.*"executable":"\([^"]*/rivals-[^"]*\)".*|\1|p' <<<"$built" | tail -1)
cargo build --release --manifest-path "$manifest"

# Always the same commit: beside the latest one, small losses would add up unseen.
commit=${BASELINE:-e1fc121} baseline=()
if [ "$commit" = none ]; then
    :
elif commit=$(git -C "$root" rev-parse --quiet --verify --short=7 "$commit^{commit}"); then
    baseline=(--baseline "$target/baselines/$commit")
    if [ ! -x "${baseline[1]}" ]; then
        source=$(mktemp -d)
        git -C "$root" archive "$commit" | tar -x -C "$source"
        CARGO_TARGET_DIR=$source/target cargo build --release --manifest-path "$source/Cargo.toml"
        install -D "$source/target/release/nodesync" "${baseline[1]}"
        rm -rf "$source"
    fi
else
    echo "rivals: NOT MEASURED: the baseline, as there is no commit ${BASELINE:-e1fc121} here" >&2
fi
exec "$bench" --binary "$target/release/nodesync" --dir "$target" "${baseline[@]}" "$@"
