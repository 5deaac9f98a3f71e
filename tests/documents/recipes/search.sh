# shellcheck shell=bash
# The sessions of docs/guides/search.md and docs/guides/ranking.md with their replies, and the queries in their text.
# shellcheck source=tests/documents/recipes/common.sh
source "$RECIPES/common.sh"
needs redis-cli

# command_of source FILE: sends the file's line as a command.
command_of() { nodesync cli <"$2"; }

up 1
session recipe search '$ redis-cli -p 5000 FT.CREATE books'
session recipe search '$ redis-cli -p 5002 FT.SEARCH books'
session recipe search '$ redis-cli -p 5000 FT.AGGREGATE books'
session recipe search '$ redis-cli -p 5000 FT.CREATE zones'
session recipe ranking '$ redis-cli'
prints 'Final TFIDF' command_of recipe ranking 'FT.SEARCH shop'
prints wireless command_of recipe ranking 'FT.AGGREGATE shop'
prints 'Iterators profile' command_of recipe ranking 'FT.PROFILE shop'

needs_redis_py
python recipe vectors 'import struct' >nearest
grep '^note:' "$PROJECT/docs/guides/vectors.md" | diff - nearest
