# shellcheck shell=bash
# The README's demonstration: three nodes by hand, a write by netcat, a killed leader, and the benchmark.
# shellcheck source=tests/documents/recipes/common.sh
source "$RECIPES/common.sh"

# The test's program stands for both builds.
mkdir -p target/quick
ln -s "$PROGRAM" target/quick/nodesync
# cargo run --release -- ARGUMENT...
cargo() { nodesync "${@:4}"; }

# nc -w SECONDS HOST PORT: sends a line and prints the reply. Unlike netcat, it waits long enough for a busy machine.
nc() (
    read -r line
    # If only node 5000 had the write at the kill, it leads until node 5001 has caught up. A reader types more slowly.
    if [[ $line == LEADER ]]; then eventually prints 5001 nodesync cli LEADER; fi
    exec 3<>"/dev/tcp/$3/$4"
    echo "$line" >&3
    head -n 1 <&3
)

# in_terminals source FILE: runs each line in the background.
in_terminals() {
    local line
    while read -r line; do eval "$line &"; done <"$2"
}

# The reader has run the script before, so the nodes find its data directories.
up 1
kill $!
wait $!

in_terminals recipe README 'target/quick/nodesync 5000'
healthy 3
eventually prints 5002 nodesync cli LEADER
session recipe README '$ echo'
nodesync cluster stop all

recipe README 'cargo run --release' >bench.txt
prints '^Eventual consistency average latency: ' cat bench.txt
prints '^Strong consistency average latency: ' cat bench.txt
