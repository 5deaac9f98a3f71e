# shellcheck shell=bash
# What docs/reference/configuration.md says about CONFIG SET.
# shellcheck source=tests/documents/recipes/common.sh
source "$RECIPES/common.sh"

nodesync 5000 &
node=$!
put key 1
config() { nodesync cli CONFIG "$@"; }

prints '^OK$' config SET slowlog-max-len 7 save '60 1' hz 20 lua-time-limit 1
prints '^OK$' config SET appendonly yes maxmemory-policy noeviction
prints '^OK$' config SET tcp-keepalive 60 appendonly no
prints '^yes$' config GET appendonly
prints immutable config SET slowlog-max-len 8 databases 2
prints 'Unknown option' config SET slowlog-max-len 8 nosuch 60
prints 'set it alone' config SET slowlog-max-len 8 requirepass new
prints ERR config REWRITE
prints '^7$' config GET slowlog-max-len

prints '^OK$' config SET requirepass new
export NODESYNC_REQUIREPASS=new
kill $node
wait $node
env -u NODESYNC_REQUIREPASS nodesync 5000 &
has key 1
prints '^128$' config GET slowlog-max-len
prints NOAUTH env -u NODESYNC_REQUIREPASS nodesync cli GET key
