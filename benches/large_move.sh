#!/usr/bin/env bash
# A large hash moves to another group while a client writes to it. Prints the longest wait of that
# client and of three others, as a Markdown table. Two groups of three nodes. Needs redis-cli and
# redis-benchmark.
#
#   benches/large_move.sh [FIELDS]
set -euo pipefail
# shellcheck source=benches/cluster.sh
. "$(dirname "${BASH_SOURCE[0]}")/cluster.sh"
fields=${1:-2500000}

up
source=${ports[-1]} extra=("${pids[@]}")
up --extend "127.0.0.1:$source"
destination=${ports[-1]}

# move SLOTS TOTAL: moves slots to the second group, and waits until it has this many.
move() {
    until [ "$(redis-cli -p "$source" slots move "$1" 2)" = OK ]; do sleep 0.05; done
    until [ "$(info "$destination" slots_owned)" = "$2" ]; do sleep 0.05; done
}

# longest NAME PORT WORD ...: repeats a command while a file exists, and prints its longest wait.
longest() {
    local name=$1 port=$2
    shift 2
    row "$name" "$(while [ -e "$scratch/moving" ]; do
        redis-benchmark -p "$port" -c 1 -n 500 -r "$fields" --csv "$@" | tail -n 1
    done | awk -F '","' '$8 + 0 > most { most = $8 + 0 } END { printf "%.0f", most }')"
}

# The slots of the tags: {f} 3168, {b} 3300, {c} 7365, {a} 15495.
move 15495 1
awk -v fields="$fields" 'BEGIN {
    for (n = 0; n < 100000; n++) printf "SET key:%d 1\r\n", n
    for (n = 0; n < fields; n++) printf "%s %012d value%s", n % 500 ? "" : "HSET {b}", n, n % 500 == 499 ? "\r\n" : ""
    printf "\r\n"
}' | redis-cli -p "$source" --pipe >/dev/null

touch "$scratch/moving"
probes=()
longest "the hash" "$source" hset '{b}' __rand_int__ changed >"$scratch/1.row" &
probes+=($!)
longest "another moving slot" "$source" set '{f}' 1 >"$scratch/2.row" &
probes+=($!)
longest "a slot that stays at the source" "$source" set '{c}' 1 >"$scratch/3.row" &
probes+=($!)
longest "a slot of the destination" "$destination" set '{a}' 1 >"$scratch/4.row" &
probes+=($!)
extra+=("${probes[@]}")
begun=$SECONDS
move 3100-3399 301
rm "$scratch/moving"
wait "${probes[@]}"

row "writes to" "longest, ms"
echo '|---|---:|'
cat "$scratch"/*.row
echo
echo "$(redis-cli -p "$destination" hlen '{b}') fields have moved in $((SECONDS - begun)) s."
