#!/usr/bin/env bash
# Compares streams with those of a Redis that has two replicas and syncs each write, in turn: XADD, XREADGROUP and XACK
# of 64 clients on one stream. Redis's clients send WAIT 1 behind each command. Then XADD to a stream of ten million
# entries beside a new one. Prints a Markdown table. Needs redis-server and redis-cli; REDIS_SERVER names another one.
#
#   benches/streams.sh [ROUNDS]
set -euo pipefail
# shellcheck source=benches/cluster.sh
. "$(dirname "${BASH_SOURCE[0]}")/cluster.sh"
rounds=${1:-3} requests=50000
figures=$(mktemp)
trap 'down; rm -rf "$scratch" "$figures"' EXIT

# load SEED COMMAND FLAGS: operations a second on the one key of this seed, at `port`.
load() {
    local seed=$1 command=$2
    shift 2
    "$NODESYNC" bench --peers "127.0.0.1:$port" --to all --consistency default --keys 1 --seed "$seed" --keep \
        --warmup 0 --requests "$requests" --command "$command" --csv - "$@" 2>/dev/null |
        awk -F, 'NR == 1 { for (i = 1; i <= NF; i++) if ($i ~ /per_second/) at = i } NR == 2 { print $at }'
}

# measure FLAGS: the rates of the three commands. Each XREADGROUP delivers an entry, and each XACK finds one.
measure() {
    local key
    load 1 'XADD {key} 1-* field {value}' --pipeline 16 >/dev/null
    key=$(redis-cli -p "$port" keys 'bench:*')
    redis-cli -p "$port" xgroup create "$key" g 0 >/dev/null
    load 2 'XADD {key} * field {value}' "$@"
    load 1 'XREADGROUP GROUP g c{random:64} COUNT 1 STREAMS {key} >' "$@"
    (($(redis-cli -p "$port" xpending "$key" g | head -n 1) == requests)) || fail "entries were not delivered"
    load 1 'XACK {key} g 1-{count}' "$@"
    (($(redis-cli -p "$port" xpending "$key" g | head -n 1) <= 1)) || fail "entries were not acknowledged"
}

redis_up() {
    local nth
    port=$(a_port)
    for nth in 0 1 2; do
        mkdir "$scratch/redis$nth"
        # shellcheck disable=SC2046
        "${REDIS_SERVER:-redis-server}" --port $((port + nth)) --bind 127.0.0.1 --dir "$scratch/redis$nth" --save '' \
            --appendonly yes --appendfsync always --repl-diskless-sync-delay 0 \
            $( ((nth == 0)) || echo --replicaof 127.0.0.1 "$port") >"$scratch/redis$nth.log" &
        extra+=($!)
    done
    until [ "$(redis-cli -p "$port" info replication 2>/dev/null | grep -c state=online)" = 2 ]; do sleep 0.1; done
}

for ((round = 1; round <= rounds; round++)); do
    up
    port=${ports[-1]}
    own=$(measure)
    down
    redis_up
    redis=$(measure --wait 1)
    down
    paste -d'|' <(printf '%s\n' XADD XREADGROUP XACK) <(echo "$own") <(echo "$redis") >>"$figures"
done
row 'operations a second, 64 clients' NodeSync 'Redis, 2 replicas' ratio
echo '|---|---:|---:|---:|'
medians <"$figures" | awk -F'|' '{ printf "| %s | %d | %d | %.2f |\n", $1, $2, $3, $2 / $3 }'

nodes=1 up
port=${ports[0]}
requests=10000000 load 1 'XADD {key} * field {count}' --pipeline 64 >/dev/null
for ((round = 1; round <= 2 * rounds + 1; round++)); do
    for seed in 1 $((round + 1)); do
        printf '%s|' "$(requests=200000 load "$seed" 'XADD {key} * field {count}' --pipeline 16)"
    done | sed 's/^/XADD|/; s/|$/\n/'
done | medians | awk -F'|' '{ printf "| XADD to ten million entries, beside XADD to none | %d | | %.2f |\n", $2, $2 / $3 }'
