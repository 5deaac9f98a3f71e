#!/usr/bin/env bash
# What a transaction across groups costs: MSET, a script that transfers money, and BullMQ jobs. Each runs, in turn, on
# one group, on two with a hash tag, and on two with keys in both. Groups have three nodes, and clients use the leader
# of the first. Prints a Markdown table of medians, and fails if money or a job is lost.
#
#   benches/transactions.sh [ROUNDS [LOAD ...]]    three rounds of the loads mset, transfer and bullmq: five minutes
#
# NODESYNC names the binary. QUICK=1 with one round takes seconds. Needs redis-cli, redis-benchmark, and the BullMQ of
# `.ci/install --libraries`.
set -euo pipefail
# shellcheck source=benches/cluster.sh
source "$(dirname "${BASH_SOURCE[0]}")/cluster.sh"
export NODE_PATH=$root/target/node/node_modules${NODE_PATH:+:$NODE_PATH}
rounds=${1:-3} loads=("${@:2}")
((${#loads[@]} > 0)) || loads=(mset transfer bullmq)
for load in "${loads[@]}"; do
    [[ $load =~ ^(mset|transfer|bullmq)$ ]] || { echo "the loads are mset, transfer and bullmq" >&2 && exit 2; }
done
accounts=10000
[ -z "${QUICK:-}" ] || accounts=1000
many=64 balance=1000000

# The slot of the first tag is 15495, which stays. That of the second is 3300, which moves to group 2.
near='{a}' far='{b}'
up
alone=${ports[-1]} extra+=("${pids[@]}")
up
first=${ports[-1]} extra+=("${pids[@]}")
up --extend "127.0.0.1:$first"
second=${ports[-1]}
until [ "$(redis-cli -p "$second" dbsize)" = 0 ]; do sleep 0.1; done
until [ "$(redis-cli -p "$first" slots move 0-8191 2)" = OK ]; do sleep 0.05; done
until [ "$(info "$second" slots_owned)" = 8192 ]; do sleep 0.05; done
(($(redis-cli -p "$first" cluster keyslot "$near") >= 8192 && $(redis-cli -p "$first" cluster keyslot "$far") < 8192)) ||
    fail "the tags are not in two groups"

# The functions below use the node at `port`, and the keys that begin with `from` and `to`.

# keys PREFIX: prints the keys that redis-benchmark makes of PREFIX__rand_int__.
keys() { seq -f "$1%012.0f" 0 $((accounts - 1)); }

# fill PREFIX VALUE
fill() { keys "$1" | sed "s/.*/& $2/" | xargs -n 2000 redis-cli -p "$port" mset >/dev/null; }

# sum PREFIX
sum() { keys "$1" | xargs -n 1000 redis-cli -p "$port" mget | awk '{ sum += $1 } END { printf "%.0f\n", sum }'; }

# send CLIENTS WORD ...: sets `rate` and `latency`, and adds its requests to `sent`. An error ends redis-benchmark.
send() {
    local figures
    figures=$(timeout 60 redis-benchmark -p "$port" -c "$1" -n "$requests" -r "$accounts" --csv "${@:2}" |
        awk -F '","' 'END { print $2, $5; exit !($2 > 0) }') || fail "$2 has failed"
    read -r rate latency _ <<<"$figures"
    sent=$((sent + requests))
}

# timed CLIENTS WORD ...: sets `rate`, `latency`, and `sent` to the number of requests.
timed() {
    await_idle
    sent=0
    for_a_round send "$@"
}

mset() {
    fill "$from" 0
    fill "$to" 0
    timed "$1" mset "${from}__rand_int__" 1 "${to}__rand_int__" 1
    (($(sum "$from") > 0 && $(sum "$to") > 0)) || fail "MSET has not set both of its keys"
}

transfer() {
    local sha paid received
    fill "$from" "$balance"
    fill "$to" 0
    sha=$(redis-cli -p "$port" script load "
        if tonumber(redis.call('GET', KEYS[1])) < tonumber(ARGV[1]) then return 0 end
        redis.call('DECRBY', KEYS[1], ARGV[1])
        redis.call('INCRBY', KEYS[2], ARGV[1])
        return 1")
    timed "$1" evalsha "$sha" 2 "${from}__rand_int__" "${to}__rand_int__" 1
    paid=$((accounts * balance - $(sum "$from"))) received=$(sum "$to")
    ((paid == sent && received == sent)) || fail "$sent transfers have taken $paid and given $received"
}

bullmq() {
    local figures name slot groups=()
    # Without a tag, the queue's own keys are spread as well as those of its jobs.
    for name in id wait active meta events marker; do
        slot=$(redis-cli -p "$port" cluster keyslot "bull:$queue:$name")
        groups[slot / 8192]=1
    done
    [[ $queue == "$near" || ${#groups[@]} == 2 ]] || fail "the keys of the queue are in one group"
    await_idle
    figures=$(timeout 60 node "$root/benches/bullmq_jobs.js" "$port" "$queue" "$1" "$round_ms") ||
        fail "BullMQ has failed"
    read -r rate latency _ <<<"$figures"
}

# measure LOAD CLIENTS: prints NAME|one group|two with a tag|two without|the ratio of the last two.
measure() {
    local setup figures=() name port from to queue rate latency sent
    case $1 in
        mset) name='MSET of two keys' ;;
        transfer) name='transfer script' ;;
        bullmq) name='BullMQ job' ;;
    esac
    is_wanted "$name, $2 client" || return 0
    for setup in "$alone $far jobs" "$first $near $near" "$first $far jobs"; do
        read -r port to queue <<<"$setup"
        from=$near:from: to+=:to:
        "$1" "$2"
        redis-cli -p "$port" flushall >/dev/null
        if (($2 == 1)); then figures+=("$latency"); else figures+=("$rate"); fi
    done
    echo "${figures[*]}" | awk -v name="$name" -v clients="$2" '{
        if (clients == 1) printf "%s, 1 client, ms|%.2f|%.2f|%.2f", name, $1, $2, $3
        else printf "%s, %d clients, a second|%d|%d|%d", name, clients, $1, $2, $3
        printf "|%.2f\n", $3 / $2
    }'
}

for _ in $(seq "$rounds"); do
    for load in "${loads[@]}"; do
        measure "$load" 1
        measure "$load" "$many"
    done
done >"$scratch/rounds"

row "" "one group" "two, with a tag" "two, without" "without ÷ with"
row --- ---: ---: ---: ---:
medians <"$scratch/rounds" | while IFS='|' read -ra cells; do row "${cells[@]}"; done
