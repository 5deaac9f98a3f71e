#!/usr/bin/env bash
# Measures the latency of one client in strong and in eventual mode, at the leader of three nodes. Prints a Markdown
# table with the medians of alternating rounds.
#
#   benches/modes.sh [ROUNDS]
set -euo pipefail
# shellcheck source=benches/cluster.sh
source "$(dirname "${BASH_SOURCE[0]}")/cluster.sh"

bench() { "$NODESYNC" bench --node "$peers" --keep --seed 1 --clients 1 --ratio 0.5 --warmup 0.5 --csv - "$@"; }

# shellcheck disable=SC2119 # the nodes need no flags
up
bench --consistency strong --preload --seconds 0.1 >/dev/null
modes=(strong eventual)
for _ in $(seq "${1:-3}"); do
    for mode in "${modes[@]}"; do
        await_idle
        bench --consistency "$mode" --seconds "${round_ms}ms"
    done | awk -F, -v OFS='|' '
        { median[$1, $2] = $6; p99[$1, $2] = $8 }
        function lines(verb) {
            print verb ", median", median["strong", verb], median["eventual", verb]
            print verb ", p99", p99["strong", verb], p99["eventual", verb]
        }
        END { lines("SET"); lines("GET") }'
    modes=("${modes[1]}" "${modes[0]}")
done >"$scratch/rounds"

row ms strong eventual
echo '|---|---:|---:|'
medians <"$scratch/rounds" | while IFS='|' read -ra cells; do row "${cells[@]}"; done
