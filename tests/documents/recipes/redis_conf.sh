# shellcheck shell=bash
# docs/guides/redis-conf.md: Redis's flags, its file and its data.
# shellcheck source=tests/documents/recipes/common.sh
source "$RECIPES/common.sh"
needs redis-server redis-cli
export NODESYNC_NODE=6379 NODESYNC_PIDFILE=$PWD/node.pid

stop_node() {
    [ ! -e "$NODESYNC_PIDFILE" ] || kill "$(cat "$NODESYNC_PIDFILE")"
    eventually test ! -e "$NODESYNC_PIDFILE"
}

recipe redis-conf 'nodesync --port 6379' &
put greeting hello
nodesync export --form rdb dump.rdb
stop_node
rm -r nodesync-data

session recipe redis-conf "$ printf '%s\n' 'port 6379' 'save 60 1' 'maxmemroy"
(
    # The daemon leaves the scenario's process group.
    trap stop_node EXIT
    session recipe redis-conf "$ printf '%s\n' 'port 6379' 'save 60 1' 'maxmemory"
    put greeting again
    prints '^OK$' redis-cli -p 6379 SAVE
)
prints '^maxmemory = 1073741824 .* redis.conf, line 3' recipe redis-conf 'nodesync config show'

# The way back: Redis loads the file that the node has saved.
redis-server --port 6379 --bind 127.0.0.1 --save '' --appendonly no &
eventually prints '^again$' redis-cli -p 6379 GET greeting
