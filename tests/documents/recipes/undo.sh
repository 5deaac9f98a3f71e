# shellcheck shell=bash
# docs/guides/undo.md: after load, a killed leader, FLUSHALL and more writes, every key comes back exactly.
# shellcheck source=tests/documents/recipes/machines.sh
source "$RECIPES/machines.sh"

export ARCHIVE=$PWD/archive
mkdir "$ARCHIVE"
prepare_cluster
on_each '1 2 3' add_setting "archive = '$ARCHIVE'"
start '1 2 3'
healthy 3
eventually shows recipe archive 'nodesync cli INFO'

# load FROM TO: writes keys of each type, in two databases. A failover may fail some of the writes.
load() {
    local n
    for n in $(seq "$1" "$2"); do
        printf '%s\n' "SELECT $((n % 2))" "SET shop:$n v$n EX 86400" 'INCR orders' "RPUSH jobs $n" \
            "HSET shop:cart f$n $n" "SADD tags $n" "ZADD scores $n m$n" "XADD events * n $n" "JSON.SET doc:$n . [$n]"
    done | nodesync cli >/dev/null || true
}

state() {
    nodesync export - | sort
}

commit_index() {
    nodesync cli INFO raft | sed -En 's/^raft_commit_index:([0-9]+).*/\1/p'
}

is_archived() {
    (($(nodesync cli INFO persistence | sed -En 's/^archive_last_index:([0-9]+).*/\1/p') >= $1))
}

load 1 20
load 21 60 &
loader=$!
on 3 end_node KILL
wait $loader
start 3
healthy 3
put shop:last 1
state >expected
prints '"shop:2"' cat expected

prints '^OK$' nodesync cli FLUSHALL
put orders 1
put later 1
eventually is_archived "$(commit_index)"

shows recipe undo 'nodesync archive log "' >history
INDEX=$(awk '/FLUSHALL/ { print $2 }' history)
export INDEX

recipe undo 'nodesync export --match'
has shop:last 1
prints '^0$' nodesync cli EXISTS jobs

shows recipe undo 'nodesync export --archive "'
recipe undo 'nodesync backup'
has orders 1
recipe undo 'nodesync import before.jsonl'
has later 1
state | grep -v '"later"' | diff expected -

shows recipe undo 'nodesync archive verify'

# The same without an archive.
nodesync cli DEL later
prints '^OK$' nodesync cli FLUSHALL
put orders 2
has orders 2 10.0.0.1:5000
find_second_flush() {
    on 1 recipe undo 'sudo nodesync archive log' >history
    INDEX=$(awk -v first="$1" '/FLUSHALL/ && $2 > first { print $2 }' history)
    [[ $INDEX ]]
}
eventually find_second_flush "$INDEX"
on 1 recipe undo '(umask'
cp "$RECIPES/machine1/before.jsonl" .
rm before-import.backup
shows recipe undo 'nodesync backup'
has orders 2
recipe undo 'nodesync import before.jsonl'
state | diff expected -

# All machines are lost, and the archive brings the cluster back.
eventually is_archived "$(commit_index)"
on_each '1 2 3' wipe
for machine in 1 2 3; do send_node_files $machine; done
configure '1 2 3' '1 2 3'
on_each '1 2 3' add_setting "archive = '$ARCHIVE'"
on 1 recipe lost-cluster 'sudo -u nodesync nodesync restore --archive'
start_new_cluster
state | diff expected -
