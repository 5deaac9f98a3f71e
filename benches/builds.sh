#!/usr/bin/env bash
# Times the commands that a new user waits for, each in a fresh clone of HEAD whose crates are downloaded.
#
#   benches/builds.sh start      the build of ./run_cluster.sh
#   benches/builds.sh test       cargo test
#   benches/builds.sh install    cargo install --path .
#   benches/builds.sh speed      strong SETs of the quick build beside the release build, in this checkout
#
# The first build may take 1.8 times as long as the unoptimized one of 57783fee. Machines differ twofold, so
# `start` builds that commit as well, and fails if the ratio is higher.
set -euo pipefail

readonly RELEASE=57783fee PERCENT_MAX=180 ROUNDS=5
readonly QUICK_BUILD=(cargo build --quiet --profile quick --package nodesync --no-default-features --features 'console s3')
readonly OLD_QUICK_BUILD=(cargo build --quiet --profile quick --no-default-features --features console --bin nodesync)
root=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
unset CARGO_TARGET_DIR CARGO_INCREMENTAL

# seconds COMMIT COMMAND...: prints the time that the command takes in a fresh clone of the commit.
seconds() (
    git clone --quiet --no-checkout "$root" "$scratch/$1" && cd "$scratch/$1" || exit
    git checkout --quiet "$1" && cargo fetch --quiet || exit
    SECONDS=0
    "${@:2}" >&2 && echo "$SECONDS"
)

compare_speed() {
    local round profile
    cd "$root"
    "${QUICK_BUILD[@]}"
    # shellcheck source=/dev/null
    source benches/cluster.sh
    local -A programs=([quick]=target/quick/nodesync [release]=$NODESYNC)
    local ports=() rates=''
    for ((round = 0; round < ROUNDS; round++)); do
        for profile in quick release; do
            NODESYNC=${programs[$profile]} up
            rates+="$profile|$(redis-benchmark -p "${ports[-1]}" -t set -n 100000 -r 100000 --csv |
                awk -F'"' 'END { print $4 }')"$'\n'
            down
        done
    done
    printf %s "$rates" | medians | awk -F'|' '
        { printf "%s: %d strong SETs a second\n", $1, rate[$1] = $2 }
        END { printf "ratio: %.2f\n", rate["quick"] / rate["release"] }'
}

case ${1:-} in
    start)
        release=$(seconds "$RELEASE" "${OLD_QUICK_BUILD[@]}")
        own=$(seconds HEAD "${QUICK_BUILD[@]}")
        allowed=$((release * PERCENT_MAX / 100))
        echo "$own s; $RELEASE takes $release s, so $allowed s are allowed"
        ((own <= allowed))
        ;;
    test) own=$(seconds HEAD cargo test --quiet) ;;
    install) own=$(seconds HEAD cargo install --quiet --locked --path . --root "$scratch") ;;
    speed)
        rmdir "$scratch"
        compare_speed
        exit
        ;;
    *) sed -n '2,7s/^# \{0,1\}//p' "${BASH_SOURCE[0]}" >&2 && exit 2 ;;
esac
[[ $1 == start ]] || echo "$own s"
