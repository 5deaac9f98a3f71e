# shellcheck shell=bash
# docs/guides/slow.md: its commands find a long script, and the stages of a write.
# shellcheck source=tests/documents/recipes/common.sh
source "$RECIPES/common.sh"
needs redis-cli

up 1
prints '^OK$' nodesync cli CONFIG SET slowlog-log-slower-than 0
# The script runs by the clock, so that it is long in every build and on every machine.
nodesync cli EVAL 'local start = os.clock() while os.clock() - start < 0.2 do end' 0
put a 1

prints '^eval .* 127.0.0.1:5000$' recipe slow 'nodesync top --count'
prints 'local start' recipe slow 'redis-cli -3 -p 5000 SLOWLOG EXECUTION'
put a 2
prints quorum recipe slow 'redis-cli -3 -p 5000 SLOWLOG STAGES'
prints 'raft_current_election_timeout_ms' recipe timeouts 'redis-cli -p 5000 INFO raft'
