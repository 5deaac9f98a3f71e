# shellcheck shell=bash
# The tools of docs/reference/command-line.md, docs/guides/by-hand.md and docs/reference/performance.md.
# shellcheck source=tests/documents/recipes/common.sh
source "$RECIPES/common.sh"
needs redis-cli

up 1
cluster=$!
echo 'SET typed "by hand"' >commands.txt
prints '"maxmemory"' recipe command-line 'nodesync cli --json'
has typed 'by hand'
echo 'SET piped "in bulk" EX 600' >commands.txt
prints 'errors: 0' recipe by-hand "(printf"
has piped 'in bulk'

recipe command-line 'nodesync cluster kill leader '
eventually prints CLUSTERDOWN nodesync cli GET typed
nodesync cluster heal
healthy 3
kill "$cluster"
wait "$cluster"

nodesync 5000 2=10.0.0.2:5000 --id 1 --bind 10.0.0.1 --dir 1 &
first=$!
nodesync 5000 1=10.0.0.1:5000 --id 2 --bind 10.0.0.2 --dir 2 &
second=$!
put key 1
recipe performance 'nodesync bench --spawn 3  '
test -s results/throughput.svg
prints '^1$' nodesync cli DBSIZE
kill $first $second
wait $first $second

recipe command-line 'nodesync up --nodes' >trial.log 2>&1 &
eventually prints '^Ready' cat trial.log
prints '^4$' nodesync cli CONFIG GET databases
