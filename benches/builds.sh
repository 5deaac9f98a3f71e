#!/usr/bin/env bash
# Times the commands that a new user waits for, each in a fresh clone of HEAD whose crates are downloaded.
#
#   benches/builds.sh start      the build of ./run_cluster.sh
#   benches/builds.sh test       cargo test
#   benches/builds.sh install    cargo install --path .
#
# The first build must stay within 120 s on the two cores on which that of 17d770e takes 134 s. Machines differ
# twofold, so `start` builds that commit as well, and fails if the ratio is higher.
set -euo pipefail

readonly RELEASE=17d770e RELEASE_SECONDS=134 SECONDS_MAX=120
root=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
unset CARGO_TARGET_DIR CARGO_INCREMENTAL RUSTC_WORKSPACE_WRAPPER

# seconds COMMIT COMMAND...: prints the time that the command takes in a fresh clone of the commit.
seconds() (
    git clone --quiet --no-checkout "$root" "$scratch/$1" && cd "$scratch/$1" || exit
    git checkout --quiet "$1" && cargo fetch --quiet || exit
    SECONDS=0
    "${@:2}" >&2 && echo "$SECONDS"
)

case ${1:-} in
    start)
        build=(cargo build --quiet --profile quick --no-default-features --features console --bin nodesync)
        release=$(seconds "$RELEASE" "${build[@]}")
        own=$(seconds HEAD "${build[@]}")
        allowed=$((release * SECONDS_MAX / RELEASE_SECONDS))
        echo "$own s; $RELEASE takes $release s, so $allowed s are allowed"
        ((own <= allowed))
        ;;
    test) own=$(seconds HEAD cargo test --quiet) ;;
    install) own=$(seconds HEAD cargo install --quiet --locked --path . --root "$scratch") ;;
    *) sed -n '2,6s/^# \{0,1\}//p' "${BASH_SOURCE[0]}" >&2 && exit 2 ;;
esac
[[ $1 == start ]] || echo "$own s"
