#!/usr/bin/env bash
# Builds NodeSync and runs a cluster on this machine until Ctrl-C.
#
#   ./run_cluster.sh [--nodes N] [--groups G] [--port BASE] [--sentinel-port BASE] [--dir DIR] [--clean]
#                    [--release] [-- extra node flags]
#
# It runs an up-to-date release build, or else a quick one: lightly optimized, and without the tools that
# measure and teach. --release builds and runs the whole program at full speed: about ten minutes.
#
# Nodes listen on 127.0.0.1, ports BASE to BASE+N-1; the one with the highest port leads. Ctrl-C stops
# every node of DIR, also one that was started by hand. --groups starts further groups of N nodes on the
# next ports; `nodesync slots move` gives them slots. --sentinel-port gives each node a second port, on
# which it is only a Redis Sentinel.
set -euo pipefail

# `nodesync up` does the work. The flags are read here, so that a mistake is told before the build.
nodes=3 groups=1 base=5000 sentinel='' dir=nodesync-data clean='' profile=quick
usage() { sed -n '2,13s/^# \{0,1\}//p' "$0"; }
say() { echo "run_cluster.sh: $*" >&2; }
need() { [[ $# -ge 2 ]] || { say "$1 needs a value"; exit 2; }; }
while [[ $# -gt 0 ]]; do
    case $1 in
        --nodes) need "$@"; nodes=$2; shift 2 ;;
        --groups) need "$@"; groups=$2; shift 2 ;;
        --port) need "$@"; base=$2; shift 2 ;;
        --sentinel-port) need "$@"; sentinel=$2; shift 2 ;;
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
[[ -z $sentinel || ($sentinel =~ ^[1-9][0-9]{0,4}$ && $((sentinel + groups * nodes - 1)) -le 65535) ]] ||
    { say "--sentinel-port takes a port; all nodes' ports must be below 65536"; exit 2; }

root=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
target=${CARGO_TARGET_DIR:-$root/target}
# A release build counts if it has `up`, and no source is newer. Cargo still has the last word below.
has_release=''
if "$target/release/nodesync" up --help >/dev/null 2>&1 &&
    [[ -z $(find "$root"/{src,build.rs,Cargo.toml,Cargo.lock,.cargo} -newer "$target/release/nodesync") ]]; then
    has_release=yes profile=release
fi
binary=$target/$profile/nodesync
up=(up --called run_cluster.sh --nodes "$nodes" --groups "$groups" --port "$base" --dir="$dir" ${clean:+--clean})
# The program of an earlier build can name what is in the way, before the user has waited for this one.
if "$binary" up --help >/dev/null 2>&1; then "$binary" "${up[@]}" --check; fi

# Cargo shows a progress bar on a terminal, and a line for each crate elsewhere.
features=()
if [[ $profile == quick ]]; then
    features=(--no-default-features --features 'console s3')
    echo "Making a quick build: a few minutes at first. For full speed, and to deploy, use --release." >&2
elif [[ -n $has_release ]]; then
    echo "Using the release build." >&2
else
    echo "Building the program for use: the first time takes about ten minutes." >&2
fi
cargo build --profile "$profile" ${features[@]+"${features[@]}"} --package nodesync \
    --manifest-path "$root/Cargo.toml" --config "$root/.cargo/config.toml"
# The README puts this directory on the PATH. Cargo's next quick build replaces the link.
if [[ $profile == release ]]; then
    mkdir -p "$target/quick" && ln -sf ../release/nodesync "$target/quick/nodesync"
fi

exec "$binary" "${up[@]}" ${sentinel:+--sentinel-port "$sentinel"} -- "$@"
