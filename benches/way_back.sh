#!/usr/bin/env bash
# Moves strings of 64 bytes from Redis to three nodes and back, while ten clients overwrite random ones. Prints the
# medians of the time of each command, of the writers' pause within it, and of the strong SETs a second with and
# without the replica. Needs redis-server, redis-cli and redis-benchmark.
#
#   benches/way_back.sh [KEYS] [ROUNDS]
set -euo pipefail
# shellcheck source=benches/cluster.sh
. "$(dirname "${BASH_SOURCE[0]}")/cluster.sh"
keys=${1:-1000000}
rounds=${2:-3}

migrate() {
    "$NODESYNC" migrate --node "${ports[-1]}" --from-redis "127.0.0.1:$redis_port" "$@" >"$scratch/migrate.log" 2>&1 ||
        fail "migrate $* has failed"
}

# switch PORT FLAG...: switches away from the server at this port under load, and notes both times.
switch() {
    # The load ends at its first error, which is that of the fence.
    redis-benchmark -p "$1" -c 10 -n 1000000000 -r "$keys" SET key:__rand_int__ "$(printf %064d 1)" &>/dev/null &
    extra+=($!)
    SECONDS=0
    migrate "${@:2}"
    figures+="|$SECONDS|$(sed -n 's/^switched.* in \([0-9]*\) ms.*/\1/p' "$scratch/migrate.log")"
    await_idle
}

set_keys() {
    # shellcheck disable=SC2154 # `for_a_round` sets `requests`
    rate=$(redis-benchmark -p "${ports[-1]}" -t set -n "$requests" -r 1000 -d 64 --csv | awk -F'"' 'END { print $4 }')
}

figures=''
for _ in $(seq "$rounds"); do
    up --feed-memory 256mb
    redis_port=$(a_port)
    # shellcheck disable=SC2119 # it needs no flags
    redis_up
    seq -f "SET key:%012.0f $(printf %064d 0)" 0 $((keys - 1)) | redis-cli -p "$redis_port" --pipe >/dev/null
    migrate
    await_idle
    figures+=$keys
    switch "$redis_port" --switch --keep-replica
    for_a_round set_keys
    with_replica=$rate
    await_idle
    switch "${ports[-1]}" --switch-back
    redis-cli -p "${ports[-1]}" REPLICAOF NO ONE >/dev/null
    for_a_round set_keys
    figures+="|${with_replica%.*}|${rate%.*}"$'\n'
    down
done
row keys 'switch, s' 'its pause, ms' 'switch back, s' 'its pause, ms' 'SETs a second with the replica' without
echo '|---:|---:|---:|---:|---:|---:|---:|'
IFS='|' read -ra cells < <(printf %s "$figures" | medians)
row "${cells[@]}"
