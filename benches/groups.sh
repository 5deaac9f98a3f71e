#!/usr/bin/env bash
# What a second group costs: commands at a node of the other group beside those at their own, in turn,
# and a move beside none. Two groups of three nodes have a million keys. Prints a Markdown table of
# medians. Needs redis-cli and redis-benchmark.
#
#   benches/groups.sh [ROUNDS]
set -euo pipefail
# shellcheck source=benches/cluster.sh
. "$(dirname "${BASH_SOURCE[0]}")/cluster.sh"
rounds=${1:-3}
keys=1000000
[ -z "${QUICK:-}" ] || keys=50000

up
own=${ports[-1]} owner=$leader extra=("${pids[@]}")
up --extend "127.0.0.1:$own"
other=${ports[-1]} forwarder=$leader
until [ "$(redis-cli -p "$other" dbsize)" = 0 ]; do sleep 0.1; done
awk -v keys="$keys" 'BEGIN { for (n = 0; n < keys; n++) printf "SET key:%012d %064d\r\n", n, 0 }' |
    redis-cli -p "$own" --pipe >/dev/null

ticks() { awk '{ print $14 + $15 }' "/proc/$1/stat"; }
loopback_bytes() { awk '$1 == "lo:" { print $2 }' /proc/net/dev; }

# load NAME PORT CLIENTS WORD ...: prints NAME|a second|p99|longest|owner's µs|forwarder's µs|bytes.
load() {
    local name=$1 port=$2 clients=$3 before figures sent
    shift 3
    is_wanted "$name" || return 0
    [ -e "$scratch/shuttle" ] || await_idle
    for_a_round send "$@"
    echo "$figures $before $(ticks "$owner") $(ticks "$forwarder") $(loopback_bytes)" |
        awk -v name="$name" -v n="$sent" -v tick=$((1000000 / $(getconf CLK_TCK))) '{
            printf "%s|%d|%.1f|%.0f|%.1f|%.1f|%d\n", name, $1, $2, $3, ($7 - $4) * tick / n, ($8 - $5) * tick / n, ($9 - $6) / n
        }'
}

# send WORD ...: one run of `load`, which sets its `before`, `figures` and `sent`.
send() {
    before="$(ticks "$owner") $(ticks "$forwarder") $(loopback_bytes)" sent=$requests
    figures=$(redis-benchmark -p "$port" -c "$clients" -n "$requests" -r "$keys" --csv "$@" |
        awk -F '","' 'END { print $2, $7, $8 + 0; exit !($2 > 0) }') || fail "$name: no answers"
}

# move GROUP PORT: moves half of the slots to a group, and waits until its node at PORT has them.
move() {
    local wanted=8192
    [ "$1" = 2 ] || wanted=16384
    until [ "$(redis-cli -p "$own" slots move 0-8191 "$1")" = OK ]; do sleep 0.05; done
    until [ "$(info "$2" slots_owned)" = "$wanted" ]; do sleep 0.05; done
}

# shuttle: moves half of the slots there and back for as long as a file exists.
shuttle() {
    while [ -e "$scratch/shuttle" ]; do
        move 2 "$other"
        move 1 "$own"
    done
}

# beside_moves ARGUMENT ...: runs `load` while the slots move.
beside_moves() {
    await_idle
    touch "$scratch/shuttle"
    shuttle &
    local shuttle=$!
    load "$@"
    rm "$scratch/shuttle"
    wait "$shuttle"
}

value=$(printf '%064d' 0)
set=(set key:__rand_int__ "$value") get=(get key:__rand_int__)
# The slot of this tag is 15495, which stays.
staying=(set '{a}:__rand_int__' "$value")
for _ in $(seq "$rounds"); do
    load "SET" "$own" 64 "${set[@]}"
    load "SET, forwarded" "$other" 64 "${set[@]}"
    load "GET" "$own" 64 "${get[@]}"
    load "GET, forwarded" "$other" 64 "${get[@]}"
    load "SET, 1 client" "$own" 1 "${set[@]}"
    load "SET, 1 client, forwarded" "$other" 1 "${set[@]}"
    beside_moves "SET beside a move" "$own" 64 "${staying[@]}"
    beside_moves "SET of moving keys" "$own" 64 "${set[@]}"
done >"$scratch/rounds"

row "strong, 64 clients" "a second" "p99, ms" "longest, ms" "µs of the owner's leader" "µs of the forwarder" "bytes"
echo '|---|---:|---:|---:|---:|---:|---:|'
medians <"$scratch/rounds" | while IFS='|' read -r name rate p99 longest owner_us forwarder_us bytes; do
    [[ $name == *forwarded ]] || forwarder_us=''
    # These figures would hold the move's own work.
    [[ $name != *mov* ]] || owner_us='' bytes=''
    row "$name" "$(sed -E 's/([0-9])([0-9]{3})$/\1,\2/' <<<"$rate")" "$p99" "$longest" "$owner_us" "$forwarder_us" "$bytes"
done
