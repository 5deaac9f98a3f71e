#!/usr/bin/env bash
# Measures how long a client of Sentinel cannot write after its master is killed or frozen: with three
# nodes of NodeSync, and with three servers of Redis and three sentinels. The master's sentinel shares
# its fate, as on a machine that fails. Prints medians in milliseconds as a Markdown table.
#
#   benches/sentinel.sh [ROUNDS]
#
# A round takes a minute. Needs redis-py, redis-cli, and redis-server or the program in REDIS_SERVER.
set -euo pipefail
# shellcheck source=benches/cluster.sh
source "$(dirname "${BASH_SOURCE[0]}")/cluster.sh"
server=${REDIS_SERVER:-redis-server}

# pause SIGNAL PIDS PORT...: prints the pause. The client asks the master's sentinel last.
pause() {
    local victims
    IFS=, read -ra victims <<<"$2"
    disown "${victims[@]}" # Otherwise the shell reports their end.
    timeout 120 python3 "$root/benches/sentinel_pause.py" "$@"
}

nodesync_pause() {
    local port
    up --sentinel-master-name mymaster
    for port in "${ports[@]}"; do
        until [ "$(info "$port" raft_caught_up)" = yes ]; do sleep 0.1; done
    done
    pause "$1" "$leader" "${ports[@]}" >"$scratch/pause"
}

# knows_all PORT: true if this sentinel has found the other two, and two replicas with the data.
knows_all() {
    [[ $(redis-cli -p "$1" info sentinel 2>/dev/null) == *slaves=2,sentinels=3* ]] &&
        [ "$(redis-cli -p "$1" sentinel replicas mymaster | grep -cx ok)" = 2 ]
}

# redis_pause SIGNAL DOWN_AFTER
redis_pause() {
    local base nth role
    base=$(a_port)
    for nth in 0 1 2; do
        role=(--replicaof 127.0.0.1 "$base")
        if ((nth == 0)); then role=(--repl-diskless-sync-delay 0); fi
        mkdir "$scratch/$nth"
        "$server" --port $((base + nth)) --bind 127.0.0.1 --dir "$scratch/$nth" --save '' "${role[@]}" \
            >"$scratch/redis-$nth.log" &
        pids+=($!)
    done
    until [ "$(info "$base" connected_slaves 2>/dev/null)" = 2 ]; do
        kill -0 "${pids[@]}" 2>/dev/null || fail "a server has ended"
        sleep 0.1
    done
    for nth in 0 1 2; do
        printf '%s\n' "port $((base + 3 + nth))" "bind 127.0.0.1" "sentinel monitor mymaster 127.0.0.1 $base 2" \
            "sentinel down-after-milliseconds mymaster $2" "sentinel failover-timeout mymaster 10000" \
            >"$scratch/$nth/sentinel.conf"
        "$server" "$scratch/$nth/sentinel.conf" --sentinel >"$scratch/sentinel-$nth.log" &
        pids+=($!)
    done
    until knows_all $((base + 3)) && knows_all $((base + 4)) && knows_all $((base + 5)); do
        kill -0 "${pids[@]}" 2>/dev/null || fail "a sentinel has ended"
        sleep 0.2
    done
    pause "$1" "${pids[0]},${pids[3]}" $((base + 5)) $((base + 4)) $((base + 3)) >"$scratch/pause"
}

# measure NAME FUNCTION [ARGUMENT]: adds a line with the pauses after both signals to the results.
measure() {
    local line=$1 signal
    for signal in KILL STOP; do
        "$2" "$signal" "${@:3}"
        line+="|$(<"$scratch/pause")"
        down
    done
    results+=("$line")
}

results=()
for _ in $(seq "${1:-5}"); do
    measure NodeSync nodesync_pause
    # NodeSync's election timeout, and the value in the examples of Redis's manual.
    for down_after in 300 5000; do
        measure "Redis, down-after-milliseconds $down_after" redis_pause "$down_after"
    done
done
row "" "kill -9" "frozen"
row --- ---: ---:
printf '%s\n' "${results[@]}" | medians | while IFS='|' read -ra cells; do row "${cells[@]}"; done
