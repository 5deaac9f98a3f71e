# shellcheck shell=bash
# What all scenarios share. recipes.rs sets RECIPES (the scratch directory), PROGRAM and PROJECT.
set -Eeuo pipefail
trap 'echo "FAILED at ${BASH_SOURCE[0]##*/}, line $LINENO: $BASH_COMMAND" >&2' ERR

# The developer's own settings must not reach the nodes, nor a tool's default port another cluster.
unset "${!NODESYNC_@}" REDISCLI_AUTH
export NODESYNC_NODE=5000
mkdir bin work
ln -s "$PROGRAM" bin/nodesync
export PATH=$RECIPES/bin:$PATH
cd work

# needs PROGRAM...: ends the scenario with a notice if one is missing.
needs() {
    local tool
    for tool; do
        command -v "$tool" >/dev/null || { echo "SKIPPED: $0 needs $tool" && exit 0; }
    done
}

needs_redis_py() {
    python3 -c 'import importlib.util as u; exit(not u.find_spec("redis"))' ||
        { echo "SKIPPED: $0 needs redis-py" && exit 0; }
}

# python source FILE: runs the program.
python() { python3 "$2"; }

# prints PATTERN COMMAND...: succeeds if a line of the output matches, whatever the exit code.
prints() {
    local output
    output=$(trap - ERR && "${@:2}" 2>&1) || true
    grep -Eq -- "$1" <<<"$output" && return
    echo "expected /$1/ from ${*:2}, but got: $output" >&2
    return 1
}

# lacks PATTERN COMMAND...: succeeds if the command does, and no line of its output matches.
lacks() {
    local output
    output=$("${@:2}" 2>&1) && ! grep -Eq -- "$1" <<<"$output" && return
    echo "expected no /$1/ from ${*:2}, but got: $output" >&2
    return 1
}

# session source FILE: runs the lines that begin with `$ `, and compares their output with the other lines.
session() (
    # shellcheck disable=SC2317  # The lines call it.
    redis-cli() { command redis-cli --no-raw "$@"; }
    without_ids='s/process [0-9]+/process N/'
    output=$(set -e && eval "$(sed -n 's/^\$ //p' "$2")" 2>&1 | tr -d '\r')
    diff <(sed -E "/^\\$ /d; $without_ids" "$2") <(sed -E "$without_ids" <<<"$output")
)

# shows COMMAND... source FILE: runs a block, and looks for each line of the output that the manual shows after it.
# Any number, id or path matches any other, and `…` stands for what the manual leaves out.
shows() {
    local line masks='s/\r//; s/[^ ]*[0-9/][^ ]*/N/g; s/ +/ /g; s/^ //; s/ ?…$//'
    "$@" 2>&1 | tee "$RECIPES/shown" || return
    sed -E -i "$masks" "$RECIPES/shown"
    [[ -s ${*: -1}.output ]] || { echo "the manual shows no output of ${*: -1}" >&2 && return 1; }
    while read -r line; do
        grep -Fq -- "$line" "$RECIPES/shown" || { echo "the output of ${*: -1} lacks: $line" >&2 && return 1; }
    done < <(sed -E "$masks" "${*: -1}.output")
}

# command_of source FILE: sends the file's line as a command.
command_of() { nodesync cli <"$2"; }

# eventually COMMAND...: repeats the command until it succeeds.
eventually() {
    local deadline=$((SECONDS + 60))
    until "$@" >"$RECIPES/attempt" 2>&1; do
        ((SECONDS < deadline)) || { echo "gave up on: $*" && cat "$RECIPES/attempt" && return 1; }
        sleep 0.2
    done
}

# has KEY VALUE [NODE]: waits until a node serves this value.
has() {
    eventually prints "^$2\$" nodesync cli --node "${3:-$NODESYNC_NODE}" GET "$1"
}

# put KEY VALUE: writes once the cluster serves.
put() {
    eventually prints '^OK$' nodesync cli SET "$1" "$2"
}

# healthy VOTERS: waits until the cluster is healthy with this many voters.
healthy() {
    eventually is_healthy "$1"
}

is_healthy() {
    local table
    table=$(nodesync status) || { echo "$table" && return 1; }
    echo "$table"
    [[ $(grep -Ec ' (leader|follower) +yes ' <<<"$table") == "$1" ]]
}

# up GROUPS: does what ./run_cluster.sh does after its build, and waits until that is ready.
up() {
    : >up.log
    nodesync up --port 5000 --groups "$1" >>up.log 2>&1 &
    eventually prints '^Ready' cat up.log
}

# exchanges_keys COMMAND...: starts a node and a Redis. The command must copy the key of each to the other.
exchanges_keys() {
    needs redis-server redis-cli
    nodesync 5000 &
    redis-server --port 6379 --bind 127.0.0.1 --save '' &
    put ours 1
    eventually prints '^OK$' redis-cli -p 6379 SET theirs 2 EX 900
    "$@"
    has theirs 2
    prints '^[1-9][0-9]*$' nodesync cli TTL theirs
    prints '^1$' redis-cli -p 6379 GET ours
}

# The test's user stands for all users.
sudo() {
    if [[ $1 == -u ]]; then shift 2; fi
    "$@"
}

# A machine's home is a directory, named after the last digit of its address.
scp() {
    local host=${*: -1}
    local home=$RECIPES/machine${host: -2:1}
    mkdir -p "$home"
    cp -p "${@:1:$#-1}" "$home"
}
