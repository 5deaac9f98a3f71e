#!/usr/bin/env bash
# Builds NodeSync and runs a cluster on this machine until Ctrl-C.
#
#   ./run_cluster.sh [--nodes N] [--groups G] [--port BASE] [--dir DIR] [--clean] [--release] [-- extra node flags]
#
# It runs a quick build: ready in two or three minutes, but unoptimized, and without the tools that
# measure and teach. --release builds and runs the whole program at full speed: about ten minutes.
#
# Nodes listen on 127.0.0.1, ports BASE to BASE+N-1; the one with the highest port leads. Ctrl-C stops
# every node of DIR, also one that was started by hand. --groups starts further groups of N nodes on the
# next ports; `nodesync slots move` gives them slots.
set -euo pipefail

# `nodesync up` does the work. The flags are read here, so that a mistake is told before the build.
nodes=3 groups=1 base=5000 dir=nodesync-data clean='' profile=quick
usage() { sed -n '2,11s/^# \{0,1\}//p' "$0"; }
say() { echo "run_cluster.sh: $*" >&2; }
need() { [[ $# -ge 2 ]] || { say "$1 needs a value"; exit 2; }; }
while [[ $# -gt 0 ]]; do
    case $1 in
        --nodes) need "$@"; nodes=$2; shift 2 ;;
        --groups) need "$@"; groups=$2; shift 2 ;;
        --port) need "$@"; base=$2; shift 2 ;;
        --dir) need "$@"; dir=$2; shift 2 ;;
        --clean) clean=yes; shift ;;
        --release) profile=release; shift ;;
        -h | --help) usage; exit 0 ;;
        --) shift; break ;;
        *) say "unknown option $1"; usage >&2; exit 2 ;;
    esac
done
[[ $nodes =~ ^[1-9][0-9]?$ ]] || { say "--nodes takes a number from 1 to 99"; exit 2; }
[[ $groups =~ ^[1-9]$ ]] || { say "--groups takes a number from 1 to 9"; exit 2; }
[[ $base =~ ^[1-9][0-9]{0,4}$ && $((base + groups * nodes - 1)) -le 65535 ]] ||
    { say "--port takes a port; all nodes' ports must be below 65536"; exit 2; }

root=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
binary=${CARGO_TARGET_DIR:-$root/target}/$profile/nodesync
up=(up --called run_cluster.sh --nodes "$nodes" --groups "$groups" --port "$base" --dir="$dir")
# The program of an earlier build can name what is in the way, before the user has waited for this one.
if "$binary" up --help >/dev/null 2>&1; then "$binary" "${up[@]}" --check; fi

# Cargo shows a progress bar on a terminal, and a line for each crate elsewhere.
features=()
if [[ $profile == quick ]]; then
    features=(--no-default-features --features console)
    echo "Making a quick, unoptimized build: two or three minutes at first. To measure or deploy, use --release." >&2
else
    echo "Building the program for use: the first time takes about ten minutes." >&2
fi
cargo build --profile "$profile" ${features[@]+"${features[@]}"} --bin nodesync \
    --manifest-path "$root/Cargo.toml" --config "$root/.cargo/config.toml"

exec "$binary" "${up[@]}" ${clean:+--clean} -- "$@"
