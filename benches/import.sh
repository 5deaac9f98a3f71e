#!/usr/bin/env bash
# Times `nodesync import` of a dump.rdb into one node and into three, beside the time in which
# redis-server loads that file. Prints a Markdown table of medians. Needs redis-server and redis-cli.
#
#   benches/import.sh [KEYS] [ROUNDS]
set -euo pipefail
# shellcheck source=benches/cluster.sh
. "$(dirname "${BASH_SOURCE[0]}")/cluster.sh"
keys=${1:-1000000}
rounds=${2:-5}
files=$(mktemp -d)
trap 'down; rm -rf "$scratch" "$files"' EXIT

# make_file KIND: saves a dump.rdb of strings, or of hashes with ten fields. Keys have 16 bytes, and
# a string 64 that do not compress.
make_file() {
    rm -f "$files/dump.rdb"
    redis_port=$(a_port)
    redis_up --dir "$files"
    awk -v keys="$keys" -v kind="$1" 'BEGIN {
        for (key = 0; key < keys; key++) {
            printf "%s key:%012d ", kind == "strings" ? "SET" : "HSET", key
            for (part = 0; part < (kind == "strings" ? 8 : 10); part++)
                printf kind == "strings" ? "%s%08x" : " field%s %08x", kind == "strings" ? "" : part, rand() * 2 ^ 31
            printf "\r\n"
        }
    }' | redis-cli -p "$redis_port" --pipe >/dev/null
    redis-cli -p "$redis_port" SAVE >/dev/null
    down
}

# time_import NODES: sets `took` to the seconds of an import into a new cluster.
time_import() {
    local began
    # shellcheck disable=SC2119 # the nodes need no flags
    nodes=$1 up
    until [ "$(redis-cli -p "${ports[-1]}" HLEN none)" = 0 ]; do sleep 0.1; done
    began=$EPOCHREALTIME
    "$NODESYNC" import --node "${ports[-1]}" "$files/dump.rdb" 2>"$scratch/import.log" || fail "the import has failed"
    took=$(awk -v from="$began" -v to="$EPOCHREALTIME" 'BEGIN { printf "%.2f", to - from }')
    [ "$(redis-cli -p "${ports[-1]}" DBSIZE)" = "$keys" ] || fail "keys are missing"
    down
}

for kind in strings hashes; do
    make_file "$kind"
    for _ in $(seq "$rounds"); do
        redis_port=$(a_port)
        redis_up --dir "$files"
        loaded=$(sed -n 's/.*DB loaded from disk: \([0-9.]*\) seconds.*/\1/p' "$scratch/redis.log")
        down
        time_import 1
        alone=$took
        time_import 3
        echo "$kind|$loaded|$alone|$took" >>"$files/rounds"
    done
done
row "seconds for $keys keys (multiples of Redis's)" 'Redis loads' 'import, one node' 'import, three nodes'
echo '|---|---:|---:|---:|'
medians <"$files/rounds" |
    awk -F'|' '{ printf "| %s | %.2f | %.2f (%.1f) | %.2f (%.1f) |\n", $1, $2, $3, $3 / $2, $4, $4 / $2 }'
