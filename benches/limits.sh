#!/usr/bin/env bash
# Measures what throughput does not show: failures, memory, snapshots, idle nodes and connections.
# Prints a Markdown table with a row or two for each part.
#
#   benches/limits.sh [PART ...]     kill freeze restart growth collections large snapshot connections idle
#                                    elections stream documents
#
# Without a part all of them run, which takes about 20 minutes; `elections` alone takes ten. With
# QUICK=1 in the environment they show only that they run. `restart`, `growth` and `collections` compare
# with Redis (apt-get install redis-server redis-tools). `documents` runs only if it is named, and needs
# JSON_SERVER: a program that starts a Redis with the JSON module.
set -euo pipefail

# shellcheck source=benches/cluster.sh
. "$(dirname "${BASH_SOURCE[0]}")/cluster.sh"

# many NORMALLY QUICK: prints the first number, or the second one with QUICK=1.
many() { if [ -n "${QUICK:-}" ]; then echo "$2"; else echo "$1"; fi; }

# load FLAGS: runs `nodesync bench`; its results are in $scratch/run.
load() {
    "$NODESYNC" bench --warmup "${warmup:-0.5}" --json "$scratch/run" "$@" >"$scratch/bench.log" 2>&1 ||
        fail "this load failed: nodesync bench $*"
}
bench() { load --consistency strong "$@"; }
bench_redis() { load --consistency default --peers "127.0.0.1:$redis_port" --to all --keep "$@"; }

# figures NAME: prints each value of this name in the results of the last load.
figures() { sed -n "s/.*\"$1\": \([0-9.]*\).*/\1/p" "$scratch/run"; }
figure() { figures "$1" | awk 'NR == 1 { print } END { exit !NR }'; }

# spread UNIT: prints the median of the lines and the highest one.
spread() {
    sort -n | awk -v unit="$1" '{ v[NR] = $1 }
        END { if (!NR) exit 1; printf "%.0f %s, at most %.0f %s", v[int((NR + 1) / 2)], unit, v[NR], unit }'
}

# calculate FORMAT EXPRESSION: prints the value of an expression of awk.
calculate() { awk "BEGIN { printf \"$1\", $2 }"; }
grouped() { sed -E ':again; s/([0-9])([0-9]{3})(,|$)/\1,\2\3/; t again' <<<"${1%.*}"; }

# has_last_key PORT: true if a strong GET finds the last key that --keys 1000000 --seed 1 writes.
has_last_key() {
    (exec 3<>"/dev/tcp/127.0.0.1/$1" && printf 'GET bench:000100lflr\nQUIT\n' >&3 && head -1 <&3) 2>/dev/null |
        grep -q VALUE
}

# end PID: kills one process.
end() {
    kill -KILL "$1"
    wait "$1" 2>/dev/null || true
}

# ---- the parts ----

kill_part() {
    local pause
    bench --spawn 3 --rounds "$(many 11 2)" --kill-leader-at 0.5 --seconds 1.5 --clients 16
    pause=$(figures kill_gap_ms | spread ms)
    row "pause after \`kill -9\` of the leader" "$pause" ''
}

freeze_part() {
    local pause run
    NODESYNC_TAKEOVER_PENALTY=0 up
    for _ in $(seq "$(many 7 2)"); do
        await_idle
        # Clients of the two followers, at which the pause is felt.
        bench --peers "${peers%,*}" --to all --keep --clients 16 --seconds 2.5 &
        run=$!
        sleep 1.2
        kill -STOP "$leader"
        wait "$run"
        figure longest_gap_ms >>"$scratch/pauses"
        kill -CONT "$leader"
        await_leader
    done
    pause=$(spread ms <"$scratch/pauses")
    row "pause after \`SIGSTOP\` of the leader" "$pause" ''
    down
}

restart_part() {
    local node port at own theirs
    up
    bench --peers "$peers" --keep --seed 1 --keys 1000000 --preload --seconds 0.5
    redis_port=$(a_port)
    redis_up --appendonly yes --auto-aof-rewrite-percentage 0
    bench_redis --keys 1000000 --preload --seconds 0.5
    # An orderly end, so that the file is whole.
    kill "$redis"
    wait "$redis" || true
    node=${pids[0]} port=${ports[0]}
    for _ in $(seq "$(many 5 1)"); do
        await_idle
        end "$node"
        at=$(date +%s%N)
        start "$port"
        node=${pids[-1]}
        await "$node" has_last_key "$port"
        own=$(($(date +%s%N) - at))
        await_idle
        at=$(date +%s%N)
        redis_up --appendonly yes --auto-aof-rewrite-percentage 0
        echo "restart|$own|$(($(date +%s%N) - at))" >>"$scratch/times"
        end "$redis"
    done
    IFS='|' read -r _ own theirs < <(medians <"$scratch/times")
    row 'restart with a million keys' "$(calculate '%.2f s' "$own / 1e9")" "$(calculate '%.2f s' "$theirs / 1e9")"
    down
}

growth_part() {
    local keys before own reads writes
    keys=$(many 10000000 1000000)
    up
    before=$(resident "$leader")
    bench --peers "$peers" --keep --seed 1 --keys "$keys" --preload --ratio 1 --seconds 0.1
    await_idle
    bench --peers "$peers" --keep --seed 1 --keys "$keys" --ratio 1 --one-by-one --seconds "$(many 5 1)"
    await_idle
    own=$((($(resident "$leader") - before) / keys)) reads=$(figure per_second)
    # Long enough for a snapshot or two.
    bench --peers "$peers" --keep --seed 1 --keys "$keys" --one-by-one --seconds "$(many 30 1)"
    writes=$(figure per_second)
    down
    redis_port=$(a_port)
    redis_up --appendonly no
    before=$(resident "$redis")
    bench_redis --keys "$keys" --preload --ratio 1 --seconds 0.5
    await_idle
    row 'ten million keys: memory for each' "$own bytes" "$((($(resident "$redis") - before) / keys)) bytes"
    row 'ten million keys: strong GETs a second' "$(grouped "$reads")" ''
    row 'ten million keys: strong SETs a second' "$(grouped "$writes")" ''
    down
}

# await_types: waits until the leader takes collections. A cluster that is just being founded takes strings only.
await_types() { await "$leader" "$NODESYNC" cli -p "${ports[-1]}" lpop none >"$scratch/cli.log" 2>&1; }

collections_part() {
    local keys entries some one
    keys=$(many 500000 20000) entries=$(many 5000000 100000)
    some=(--requests 1 --command 'EXISTS {key}' --keys)
    one=(--keys 1 --requests "$entries" --pipeline 100 --command)
    weigh 'a hash of 10 fields' "$keys" "${some[@]}" "$keys" \
        --preload "HSET {key}$(numbered 10 'field:%d value:%d')"
    weigh 'a hash with a value of 10,000 bytes' $((keys / 50)) "${some[@]}" $((keys / 50)) \
        --preload "HSET {key} id 1 text $(printf '%010000d' 0)"
    for size in 10 100; do
        weigh "a list of $size elements" $((keys * 10 / size)) "${some[@]}" $((keys * 10 / size)) \
            --preload "RPUSH {key}$(numbered "$size" 'element:%d')"
    done
    for size in 10 100; do
        weigh "a sorted set of $size members" $((keys * 10 / size)) "${some[@]}" $((keys * 10 / size)) \
            --preload "ZADD {key}$(numbered "$size" '%d member:%d')"
    done
    weigh 'one of five million fields of a hash' "$entries" "${one[@]}" 'HSET {key} field:{count} value:{count}'
    weigh 'one of five million elements of a list' "$entries" "${one[@]}" 'RPUSH {key} element:{count}'
    weigh 'one of five million members of a set' "$entries" "${one[@]}" 'SADD {key} member:{count}'
    weigh 'one of five million members of a sorted set' "$entries" "${one[@]}" 'ZADD {key} {count} member:{count}'
    weigh 'one of 200,000 members of 1,000 bytes in a sorted set' $((entries / 25)) --keys 1 \
        --requests $((entries / 25)) --pipeline 100 --command "ZADD {key} {count} $(printf '%0994d' 0){count}"
    weigh 'one of five million entries of a stream' "$entries" "${one[@]}" \
        'XADD {key} * sensor {random:1000} temperature {random:100}.5 state normal'
}
documents_part() {
    local server=${JSON_SERVER:?it names a Redis with the JSON module} keys item
    # As in real data, some strings differ between documents and others repeat. Redis shares those.
    item='{"id":{random:1000000},"name":"user {random:1000000}","email":"{random:1000000}@example.org","active":true,'
    item+='"visits":0,"score":4.5,"tags":["new","web","eu"],'
    item+='"address":{"city":"Lisbon","zip":"{random:10000}","street":"Rua Augusta"}}'
    keys=$(many 500000 25000)
    weigh 'a document of 200 bytes' "$keys" --requests 1 --command 'EXISTS {key}' --keys "$keys" \
        --preload "JSON.SET {key} $ '$item'"
    weigh 'a document of 5 KB' $((keys / 25)) --requests 1 --command 'EXISTS {key}' --keys $((keys / 25)) \
        --preload "JSON.SET {key} $ '[$item$(for _ in $(seq 24); do printf ',%s' "$item"; done)]'"
    # No argument of a program may be that long, so these documents grow by appending.
    weigh 'a document of 1 MB' $((keys / 5000)) --keys $((keys / 5000)) --preload 'JSON.SET {key} $ []' \
        --requests "$keys" --pipeline 100 --command "JSON.ARRAPPEND {key} $ '$item'"
}
# numbered COUNT FORMAT: prints the format with each number from 0 on.
numbered() { seq 0 $(($1 - 1)) | awk -v format=" $2" '{ printf format, $1, $1 }'; }
# weigh NAME COUNT FLAGS: prints the memory of each of COUNT things that a load with these flags makes. A
# node has written a snapshot before, so its log is nearly empty.
weigh() {
    local name=$1 count=$2 before own nodes=1 warmup=0
    shift 2
    is_wanted "$name" || return 0
    up --snapshot-log 8mb
    await_types
    # Buffers that any load needs do not count.
    bench --peers "$peers" --requests 20000 --keys 1
    before=$(resident "$leader")
    bench --peers "$peers" --keep "$@"
    "$NODESYNC" backup --from "$peers" "$scratch/backup" >"$scratch/backup.log" 2>&1 || fail 'there is no snapshot'
    await_idle
    sleep 1
    own=$((($(resident "$leader") - before) / count))
    down
    redis_port=$(a_port)
    redis_up --appendonly no
    bench_redis --requests 20000 --keys 1
    before=$(resident "$redis")
    bench_redis "$@"
    await_idle
    row "$name" "$own bytes" "$((($(resident "$redis") - before) / count)) bytes"
    down
}

large_part() {
    # A warm-up would add members beyond the count.
    local members name without warmup=0
    members=$(many 10000000 100000)
    up
    await_types
    bench --peers "$peers" --keep --keys 1 --requests "$members" --pipeline 100 \
        --command 'ZADD {key} {count} member:{count}'
    ask rename "$(ask randomkey)" members >/dev/null
    for _ in $(seq "$(many 5 1)"); do
        beside nothing true
        beside 'a snapshot' "$NODESYNC" backup --from "127.0.0.1:${ports[-1]}" "$scratch/backup"
        again "$members"
        beside DEL ask del again
        again "$members"
        beside 'its expiry' ask pexpire again 100
    done
    medians <"$scratch/waits" >"$scratch/medians"
    without=$(sed -n 's/^nothing|//p' "$scratch/medians")
    for name in DEL 'its expiry' 'a snapshot'; do
        row "ten million members, $name: longest wait of others" \
            "$(calculate '%.0f ms' "$(sed -n "s/^$name|//p" "$scratch/medians")"), without $(calculate '%.0f ms' "$without")" ''
    done
    down
}
ask() { "$NODESYNC" cli -p "${ports[-1]}" "$@" 2>>"$scratch/cli.log" | tr -d '"'; }
# again COUNT: makes a second sorted set of the same members. A COPY would share them, and free nothing.
again() {
    ask zunionstore again 1 members || true
    await "$leader" has_members "$1"
} >/dev/null
has_members() { [ "$(ask zcard again)" = "$1" ]; }
# beside NAME COMMAND: runs the command while clients read and write other keys, and notes their longest wait.
beside() {
    local name=$1 run
    shift
    await_idle
    bench --peers "$peers" --to all --clients 8 --rate 1000 --ratio 0.5 --seconds 3 &
    run=$!
    sleep 1.5
    "$@" >>"$scratch/cli.log" 2>&1 || fail "in vain: $*"
    wait "$run"
    echo "$name|$(figures max_ms | sort -n | tail -n 1)" >>"$scratch/waits"
}

snapshot_part() {
    local log cluster clusters=() tail with without
    for log in 32mb 4gb; do
        extra+=("${pids[@]}")
        up --snapshot-log "$log"
        clusters+=("$log $peers")
        bench --peers "$peers" --keep --seed 1 --keys 1000000 --preload --seconds 0.5
    done
    for _ in $(seq "$(many 3 1)"); do
        for cluster in "${clusters[@]}"; do
            await_idle
            bench --peers "${cluster#* }" --keep --seed 1 --keys 1000000 --seconds "$(many 6 1)"
            tail=$(figure p999_ms)
            echo "${cluster% *}|$tail" >>"$scratch/tails"
        done
    done
    { IFS='|' read -r _ with && IFS='|' read -r _ without; } < <(medians <"$scratch/tails")
    row 'p99.9 of strong SETs with snapshots' \
        "$(calculate '%.1f ms' "$with"), without $(calculate '%.1f ms' "$without")" ''
    down
}

connections_part() {
    local count before idle
    count=$(ulimit -Hn)
    count=$((count > 12000 ? 10000 : count / 2))
    up --maxclients 20000
    await_idle
    before=$(resident "$leader")
    # Each connection has chosen its mode; then nearly all of them stay silent.
    "$NODESYNC" bench --peers "$peers" --to leader --consistency strong --clients "$count" --rate 1 \
        --warmup 0 --seconds 600 --json - >/dev/null 2>&1 &
    idle=$!
    extra+=("$idle")
    await "$idle" has_clients "$count"
    sleep 1
    row 'an idle connection: memory' "$(calculate '%.1f KB' "($(resident "$leader") - $before) / $count / 1000")" ''
    down
}
has_clients() { [ "$(info "${ports[-1]}" connected_clients)" -ge "$1" ]; }

idle_part() {
    local before seconds
    seconds=$(many 10 1)
    up
    bench --peers "$peers" --seconds 0.5
    await_idle
    before=$(ticks)
    sleep "$seconds"
    row 'an idle node: processor time' \
        "$(calculate '%.1f %% of a core' "100 * ($(ticks) - $before) / $(getconf CLK_TCK) / $seconds / 3")" ''
    down
}
# ticks: prints the processor time of the three nodes.
ticks() {
    local pid
    for pid in "${pids[@]}"; do sed 's/.*) //' "/proc/$pid/stat"; done | awk '{ n += $12 + $13 } END { print n }'
}

# xadd SEED FLAGS: appends to the one stream of this seed, and prints the rate.
xadd() {
    await_idle
    warmup=0 bench --peers "$peers" --keep --keys 1 --seed "$@" --command 'XADD {key} * field {count}'
    figure per_second
}

stream_part() {
    local round long new flags=(--one-by-one --pipeline 16 --seconds "${round_ms}ms")
    nodes=1 up
    await_types
    xadd 1 --requests "$(many 10000000 100000)" --pipeline 64 >/dev/null
    for round in 2 3 4; do
        long=$(xadd 1 "${flags[@]}")
        new=$(xadd "$round" "${flags[@]}")
        calculate 'XADD|%.2f\n' "$long / $new"
    done >"$scratch/ratios"
    row 'XADDs a second to ten million entries ÷ to none' "$(medians <"$scratch/ratios" | cut -d'|' -f2)" ''
    down
}

elections_part() {
    local term pause
    up
    term=$(info "${ports[-1]}" raft_current_term)
    bench --peers "$peers" --to all --clients 256 --seconds "$(many 600 2)"
    pause=$(figure longest_gap_ms)
    row 'ten saturated minutes: elections; longest pause' \
        "$(($(info "${ports[-1]}" raft_current_term) - term)); $pause ms" ''
    down
}

parts=("$@")
[ $# -gt 0 ] || parts=(kill freeze restart growth collections large snapshot connections idle elections stream)
for part in "${parts[@]}"; do
    [ "$(type -t "${part}_part")" = function ] || fail "no part: $part (see $0)"
done
row '' NodeSync 'Redis alone'
echo '|---|---:|---:|'
for part in "${parts[@]}"; do "${part}_part"; done
