# shellcheck shell=bash
# The sessions of docs/guides/search.md and docs/guides/vectors.md with their replies, and the queries in their text.
# shellcheck source=tests/documents/recipes/common.sh
source "$RECIPES/common.sh"
needs redis-cli

up 1
session recipe search '$ redis-cli -p 5000 FT.CREATE books'
session recipe search '$ redis-cli -p 5002 FT.SEARCH books'
session recipe search '$ redis-cli -p 5000 FT.AGGREGATE books'
prints 'Iterators profile' command_of recipe search 'FT.PROFILE books'
session recipe vectors '$ redis-cli'

needs_redis_py
python recipe vectors 'import struct' >nearest
grep '^note:' "$PROJECT/docs/guides/vectors.md" | diff - nearest
