# shellcheck shell=bash
# The sessions of docs/guides/search-words.md with their replies.
# shellcheck source=tests/documents/recipes/common.sh
source "$RECIPES/common.sh"
needs redis-cli

up 1
session recipe search-words '$ redis-cli -p 5000 FT.CREATE tickets'
session recipe search-words '$ redis-cli -p 5001 FT.SYNUPDATE'
session recipe search-words '$ redis-cli -p 5000 FT.SEARCH'
session recipe search-words '$ redis-cli -p 5000 FT.DICTADD devices'
session recipe search-words '$ redis-cli -p 5000 FT.SUGADD cities'
