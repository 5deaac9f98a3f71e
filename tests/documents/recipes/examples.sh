# shellcheck shell=bash
# docs/guides/getting-started.md, and the sessions of other pages that need only its cluster.
# shellcheck source=tests/documents/recipes/common.sh
source "$RECIPES/common.sh"
needs redis-cli

recipe getting-started 'nodesync up' >up.log 2>&1 &
eventually prints '^Ready' cat up.log
healthy 3
prints '^healthy: cluster' recipe monitoring 'nodesync status --node'
eventually session recipe clients '$ redis-cli -p 5000 SENTINEL'
session recipe retries '$ redis-cli -p 5000 SET'
session recipe json '$ redis-cli -p 5000 JSON.SET'
session recipe json '$ redis-cli -p 5000 JSON.ARRAPPEND'
session recipe json '$ redis-cli -p 5000 FT.CREATE'
recipe json 'cat'
session recipe json '$ nodesync import'
session recipe monitoring '$ redis-cli -p 5000 ACL'
session recipe scripts '$ redis-cli -p 5000 EVAL'
session recipe own-commands '$ redis-cli -p 5000 MSET'

session recipe getting-started '$ redis-cli -p 5000 RPUSH'
eventually prints 5002 nodesync cli LEADER
session recipe getting-started '$ nodesync cluster kill'
eventually prints '^degraded' nodesync status
session recipe getting-started '$ nodesync cluster start'
healthy 3
