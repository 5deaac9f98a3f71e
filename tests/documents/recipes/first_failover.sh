# shellcheck shell=bash
# The README's session with its replies, and its Python program.
# shellcheck source=tests/documents/recipes/common.sh
source "$RECIPES/common.sh"
needs redis-cli

redis-cli() { command redis-cli --no-raw "$@"; }

# session source FILE: runs the lines that begin with `$ `, and compares their output with the other lines.
session() {
    local without_ids='s/process [0-9]+/process N/' output
    output=$(set -e && eval "$(sed -n 's/^\$ //p' "$2")" 2>&1)
    diff <(sed -E "/^\\$ /d; $without_ids" "$2") <(sed -E "$without_ids" <<<"$output")
}

# python source FILE: runs the program.
python() { python3 "$2"; }

up 1
eventually prints 5002 nodesync cli LEADER
session recipe README '$ PATH='
healthy 3

python3 -c 'import importlib.util as u; exit(not u.find_spec("redis"))' || { echo "SKIPPED: $0 needs redis-py" && exit 0; }
prints '^1$' python recipe README 'import redis'
has invoice 1
