# shellcheck shell=bash
# The sessions of docs/guides/time-series.md with their replies.
# shellcheck source=tests/documents/recipes/common.sh
source "$RECIPES/common.sh"
needs redis-cli

up 1
session recipe time-series '$ redis-cli -p 5000 TS.CREATE hall RETENTION'
session recipe time-series '$ redis-cli -p 5000 TS.RANGE hall'
session recipe time-series '$ redis-cli -p 5000 TS.CREATE hall:minutes'
session recipe time-series '$ redis-cli -p 5000 TS.ADD power:oven'
