# Cluster on this machine, for the scripts that source this file: three nodes, or as many as `nodes` says.
# It runs the release build of this tree, or the binary that NODESYNC names. All its processes end with
# the script.

root=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)
if [ -z "${NODESYNC:-}" ]; then
    cargo build --release --manifest-path "$root/Cargo.toml"
    NODESYNC=$(cargo metadata --format-version 1 --no-deps --manifest-path "$root/Cargo.toml" |
        sed 's/.*"target_directory":"\([^"]*\)".*/\1/')/release/nodesync
fi
scratch=$(mktemp -d)
pids=()  # the nodes, by ascending port
extra=() # other processes
trap 'down; rm -rf "$scratch"' EXIT

# a_port: prints a port below those that the system gives to outgoing connections.
a_port() { echo $((20000 + RANDOM % 10000)); }

# up FLAGS: starts a cluster, and waits until the node with the highest port leads.
up() {
    local base port
    base=$(a_port)
    mapfile -t ports < <(seq "$base" $((base + ${nodes:-3} - 1)))
    peers=$(IFS=,; echo "${ports[*]/#/127.0.0.1:}")
    pids=()
    for port in "${ports[@]}"; do start "$port" "$@"; done
    leader=${pids[-1]}
    await_leader
}

# await_leader: waits until the node with the highest port leads.
await_leader() {
    until [ "$(info "${ports[-1]}" raft_role 2>/dev/null)" = leader ]; do
        kill -0 "${pids[@]}" 2>/dev/null || fail "a node has ended"
        sleep 0.1
    done
}

# await_idle: waits until all servers of this script are idle.
await_idle() { "$root/benches/idle.py" $$ || fail "the servers do not rest"; }

# start PORT FLAGS: starts one node of the cluster.
start() {
    local port=$1 others=() other
    shift
    for other in "${ports[@]}"; do
        [ "$other" = "$port" ] || others+=("127.0.0.1:$other")
    done
    "$NODESYNC" "$port" "${others[@]}" --dir "$scratch/$port" "$@" 2>>"$scratch/$port.log" &
    pids+=($!)
}

# await PID COMMAND: repeats the command until it succeeds, for a minute at most and only while the
# process lives.
await() {
    local pid=$1 end=$((SECONDS + 60))
    shift
    until "$@"; do
        if ! kill -0 "$pid" 2>/dev/null || ((SECONDS > end)); then fail "in vain: $*"; fi
        sleep 0.01
    done
}

# redis_up FLAGS: starts one Redis at `redis_port`, and waits until it has loaded its data.
redis_up() {
    "${server:-redis-server}" --port "$redis_port" --bind 127.0.0.1 --dir "$scratch" --save '' "$@" \
        >"$scratch/redis.log" &
    redis=$!
    extra+=("$redis")
    await "$redis" redis_serves
}
redis_serves() {
    local answer
    answer=$(redis-cli -p "$redis_port" get x 2>/dev/null) && [[ $answer != *LOADING* ]]
}

# down: ends all processes, and removes their data.
down() {
    local all=("${pids[@]}" "${extra[@]}")
    if [ ${#all[@]} -gt 0 ]; then kill -KILL "${all[@]}" 2>/dev/null || true; fi
    wait 2>/dev/null || true
    pids=() extra=()
    rm -rf "${scratch:?}"/*
}

# fail MESSAGE: prints the message and the last lines of the nodes' logs, and exits.
fail() {
    echo "$1" >&2
    tail -n 5 "$scratch"/*.log >&2
    exit 1
}

# info PORT NAME: prints the value of one field of INFO.
info() {
    exec 3<>"/dev/tcp/127.0.0.1/$1"
    printf '*2\r\n$4\r\nINFO\r\n$3\r\nall\r\n*1\r\n$4\r\nQUIT\r\n' >&3
    tr -d '\r' <&3 | awk -F: -v name="$2" '$1 == name { print $2 }'
    exec 3>&-
}

# The shortest time of a measurement.
round_ms=3000
[ -z "${QUICK:-}" ] || round_ms=200

# for_a_round COMMAND ...: runs a load with ever more `requests`, until one run lasts a round. redis-benchmark takes
# no duration. The shorter runs are the warm-up.
for_a_round() {
    local requests=200 began took_ms aim_ms
    while :; do
        began=${EPOCHREALTIME/[.,]/}
        "$@"
        took_ms=$(((${EPOCHREALTIME/[.,]/} - began) / 1000 + 1))
        ((took_ms < round_ms)) || return 0
        # A very short run mostly measures the start of the program.
        if ((took_ms < round_ms / 10)); then aim_ms=$((round_ms / 4)); else aim_ms=$((round_ms * 5 / 4)); fi
        requests=$((requests * aim_ms / took_ms))
    done
}

# is_wanted ROW: false if the row matches the regular expression in SKIP_ROWS.
is_wanted() { [[ -z ${SKIP_ROWS:-} || ! $1 =~ $SKIP_ROWS ]]; }

# resident PID: prints the resident memory of a process in bytes.
resident() { awk '/VmRSS/ { print $2 * 1024 }' "/proc/$1/status"; }

# row CELL ...: prints a row of a Markdown table.
row() {
    local cell
    printf '|'
    for cell in "$@"; do printf '%s |' "${cell:+ $cell}"; done
    echo
}

# medians: reads lines NAME|FIGURE|…, one of each name for each round, and prints a line for each
# name with the medians of its columns.
medians() {
    awk -F'|' '
        !($1 in rounds) { names[++rows] = $1 }
        {
            columns = NF
            round = ++rounds[$1]
            # Sorts while it reads: not every awk has a function for that.
            for (column = 2; column <= NF; column++) {
                for (place = round; place > 1 && figure[$1, column, place - 1] + 0 > $column + 0; place--)
                    figure[$1, column, place] = figure[$1, column, place - 1]
                figure[$1, column, place] = $column
            }
        }
        END {
            for (row = 1; row <= rows; row++) {
                line = name = names[row]
                for (column = 2; column <= columns; column++)
                    line = line "|" figure[name, column, int((rounds[name] + 1) / 2)]
                print line
            }
        }'
}
