#!/usr/bin/env bash
# Measures every figure that README.md and docs/reference/performance.md show, in one run, and writes them between
# the marks <!-- NAME --> and <!-- /NAME --> of both documents. Draws docs/charts/ as well.
#
#   benches/publish.sh              on a machine with nothing else to do: allow an hour after the build
#   benches/publish.sh --quick      shows that everything runs; leaves the documents alone
#   benches/publish.sh --resume     measures the tables that the last whole run lacks, and writes all
#   benches/publish.sh --write      writes the results of the last whole run again, without measuring
#   benches/publish.sh [--quick] NAME ...
#                                   prints these tables alone, and leaves the documents as they are; the names are
#                                   those of `tables` and `further_tables` below;
#                                   `costs` and `threads` must follow `rivals`, `profile` follows `applications`
#
# If a table fails, the others are still measured, but both documents stay as they were. The results are in
# target/publish. NODESYNC, RIVALS_BENCH and FRONTS_BENCH name programs that are built already (benches/programs.sh).
# FRONTS_BENCH contains a node, so it must be built from the same source and with the same profile as NODESYNC.
#
# Needs the BullMQ, the redis-py and the Valkey of `.ci/install --libraries`, Redis, etcd, openssl and python3:
# apt-get install redis-server redis-tools etcd-server openssl python3. RIVAL_SERVERS: see benches/rivals.sh.
# JSON_SERVER is a program that starts a Redis with the JSON module, such as a script around redis-server --loadmodule.
# SERIES_SERVER does so for time series. SEARCH_SERVER and PYTHON: see benches/search.sh. The tables amplification and
# latency need 10 GB of memory.
set -euo pipefail

root=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)
cd "$root"
# shellcheck source=benches/programs.sh
source benches/programs.sh
python=${PYTHON:-$(command -v target/python/bin/python || echo python3)}
out=$root/target/publish
quick='' write='' resume='' some=''
tables=(rivals fronts zones applications transactions modes failures data tiering)
further_tables=(costs threads profile amplification groups streams tls collections memory ranges latency json documents
    search series)
PATH=$PATH:$root/target/valkey-server/bin
usage() { sed -n '2,/^set/{/^#/s/^# \{0,1\}//p}' benches/publish.sh && exit 2; }
case ${1:-} in
    --quick) quick=1 out+=-quick && shift ;;
    --resume) resume=1 && shift ;;
    --write) write=1 && shift ;;
esac
for name in "$@"; do
    [[ -z $write$resume && " ${tables[*]} ${further_tables[*]} " == *" $name "* ]] || usage
done
if [ $# -gt 0 ]; then
    some=1 out+=-some tables=("$@")
fi
die() {
    echo "publish: $1" >&2
    exit 1
}

marks=(README.md:headline docs/reference/performance.md:measured)
[ -n "$some" ] || marks+=("${tables[@]/#/docs/reference/performance.md:}")
for mark in "${marks[@]}"; do
    [ "$(grep -cE "^<!-- /?${mark#*:} -->$" "${mark%:*}")" = 2 ] || die "${mark%:*} has not both marks of ${mark#*:}"
done

# The rows that the manual leaves out, because it must stay short. Scripts that know SKIP_ROWS do not measure them.
declare -A left_out=(
    [transactions]='transfer script, 1'
    [memory]='of 100 '
    [applications]='PX|MSET|LRANGE|HGETALL|GET, 1 KB|100,000 keys'
    [fronts]='context switches'
    [tiering]='without tiering|tiering has|disk reads'
    [modes]='p99'
    [groups]='1 client'
)

# ---- measure ----

# part NAME COMMAND: runs the command, which prints a table, and keeps the table as NAME.md.
part() {
    local name=$1 began=$SECONDS
    shift
    echo "== $name: $*" >&2
    # A script that waits for a dead node must not cost the other tables.
    timeout --foreground --kill-after 20 1800 "$@" >"$out/$name.md" || die "$name failed"
    # Behind the head every row has a figure in its first column.
    awk -F' *[|] *' 'NR > 2 && ($3 == "" || /nan|NaN|inf/) { bad = 1 } END { exit bad || NR < 3 }' "$out/$name.md" ||
        die "$name lacks a figure: see $out/$name.md"
    echo "== $name took $((SECONDS - began)) s" >&2
}

# failover: draws a failover as clients see it. Its report also describes the machine.
failover() {
    "$NODESYNC" bench --spawn 3 --consistency strong --to follower --clients 64 --seconds 8 --kill-leader-at 3 \
        --return-leader-at 5 --json "$out/failover.json" --report "$out/failover" >&2 || die "the failover failed"
    cp "$out/failover/throughput.svg" "$out/failover.svg"
}

# version SERVER: prints the name and the version of Redis or Valkey.
version() { "$1" --version | sed 's/ server v=\([^ ]*\).*/ \1/'; }

# dated: prints date and program.
dated() { echo "Measured on $(LC_ALL=C date -u '+%-d %B %Y') with $("$NODESYNC" --version)."; }

# measured: prints date, program and machine.
measured() {
    fact() { sed -n "s/^  \"$1\": \"\(.*\)\",$/\1/p" "$out/failover.json"; }
    dated
    local server names=''
    for server in ${RIVAL_SERVERS//,/ }; do names+="$(version "$server"), "; done
    echo "Rivals: ${names}etcd $(etcd --version | sed -n 's/^etcd Version: //p'); for memory and restarts," \
        "$(version redis-server). Machine: $(fact cores) cores ($(fact processor))," \
        "Linux $(fact kernel), $(fact 'synced write of 176 bytes') for a synced write."
    echo "Each rate is from rounds of at least three seconds, and requests arrive one by one."
}

# measure TABLE: measures one table. docs/reference/performance.md repeats these commands.
measure() {
    local rivals=(benches/rivals.sh ${quick:+--quick} --report "$out/$1")
    export SKIP_ROWS=${left_out[$1]:-}
    case $1 in
        failures) part "$1" benches/limits.sh kill freeze restart ;;
        modes | groups | transactions | tls) part "$1" "benches/$1.sh" "$ROUNDS" ;;
        rivals) part "$1" "${rivals[@]}" --rounds "$ROUNDS" ;;
        profile) [ -e "$out/applications.done" ] && part "$1" cat "$out/applications/profile.md" ;;
        costs) [ -e "$out/rivals.done" ] && part "$1" cat "$out/rivals/costs.md" ;;
        threads) [ -e "$out/rivals.done" ] && part "$1" cat "$out/rivals/profile.md" ;;
        applications | streams) part "$1" "${rivals[@]}" --rounds "$ROUNDS" "--$1" ;;
        collections) part "$1" "${rivals[@]}" --rounds "$ROUNDS" --collections --skip pipeline,RPOP ;;
        json) part "$1" "${rivals[@]}" --rounds "$ROUNDS" --json --skip pipeline --servers "$JSON_SERVER" ;;
        zones) part "$1" benches/rivals.sh --zones --rounds "$ROUNDS" ${quick:+--quick} ;;
        documents) part "$1" benches/limits.sh documents ;;
        search) part "$1" benches/search.sh --vectors 50000 --documents 250000 --seconds 3 ;;
        series)
            part "$1" "$python" -B benches/time_series.py "$NODESYNC" "$SERIES_SERVER" --nodes 3 ${quick:+--samples 20000}
            ;;
        ranges) part "$1" benches/ranges.sh ${quick:+50000 3} ;;
        memory) part "$1" benches/limits.sh collections ;;
        data) part "$1" benches/limits.sh growth connections idle ;;
        amplification) part "$1" "$python" -B benches/snapshots.py "$1" --data-mb 200 ${quick:+--data-mb 5} ;;
        latency) part "$1" "$python" -B benches/snapshots.py "$1" --seconds 40 ${quick:+--data-mb 5 --seconds 2} ;;
        tiering)
            part "$1" "$python" -B benches/tiering.py strings --data-mb 2500 --memory-mb 256 --seconds 3 \
                ${quick:+--data-mb 200 --memory-mb 64 --rounds 1 --seconds 1}
            ;;
        fronts) part "$1" "$FRONTS_BENCH" --bench --quick --rounds "$ROUNDS" ${quick:+--seconds 1} ;;
    esac
}

# measures TABLE ...: true if this run measures one of these tables.
measures() {
    local name
    for name in "$@"; do [[ " ${tables[*]} " != *" $name "* ]] || return 0; done
    return 1
}

if [ -z "$write" ]; then
    programs=(redis-server redis-cli redis-benchmark python3) built=(NODESYNC)
    if measures rivals; then programs+=(etcd); fi
    if measures json documents; then programs+=("${JSON_SERVER:-JSON_SERVER}"); fi
    if measures search; then programs+=("${SEARCH_SERVER:-SEARCH_SERVER}"); fi
    if [ -z "$some" ] || measures amplification latency; then programs+=(valkey-server valkey-benchmark); fi
    if measures tls; then programs+=(openssl); fi
    if measures series; then programs+=("${SERIES_SERVER:-SERIES_SERVER}"); fi
    if measures zones; then programs+=(cc); fi
    if measures rivals applications streams collections json; then built+=(RIVALS_BENCH); fi
    if measures fronts; then built+=(FRONTS_BENCH); fi
    for program in "${programs[@]}"; do
        command -v "$program" >/dev/null || die "$program is missing (see benches/publish.sh)"
    done
    [[ $(redis-benchmark --help 2>&1) == *--tls* ]] || die "this redis-benchmark knows no --tls"
    if measures search series amplification latency tiering; then "$python" -c 'import redis'; fi
    if measures search; then "$python" -c 'import faiss, hnswlib'; fi
    if measures zones applications transactions; then
        NODE_PATH=$root/target/node/node_modules:${NODE_PATH:-} node -e 'require.resolve("bullmq")'
    fi
    build "${built[@]}"
    for variable in "${built[@]}"; do
        [ -x "${!variable}" ] || die "$variable names no program: ${!variable}"
    done

    [ -n "$resume" ] || rm -rf "$out"
    # All data lie on one disk.
    export TMPDIR=$out/data
    rm -rf "$TMPDIR"
    mkdir -p "$TMPDIR"
    NODESYNC=$(realpath "$NODESYNC")
    export NODESYNC QUICK=$quick ROUNDS=${quick:-3} BASELINE=none
    export RIVAL_SERVERS=${RIVAL_SERVERS:-redis-server$(command -v valkey-server | sed 's/^/,/' || true)}
    started=$SECONDS
    contestants="$(cksum <"$NODESYNC") $RIVAL_SERVERS"
    if [ -n "$resume" ]; then
        grep -qsxF "$contestants" "$out/contestants" || die "$out has no results of this program and these rivals"
    elif [ -z "$some" ]; then
        failover
        measured >"$out/measured.md"
        echo "$contestants" >"$out/contestants"
    fi
    for name in "${tables[@]}"; do
        # In a subshell, so that a failure costs only this table.
        [ -e "$out/$name.done" ] || (measure "$name") || continue
        touch "$out/$name.done"
        if [ -n "$some" ]; then cat "$out/$name.md"; fi
    done
    rm -rf "$TMPDIR"
    echo "measured for $(((SECONDS - started + 59) / 60)) minutes; results: $out" >&2
fi

lacking=()
for name in "${tables[@]}"; do [ -e "$out/$name.done" ] || lacking+=("$name"); done
((${#lacking[@]} == 0)) || die "$out lacks these tables: ${lacking[*]}; the documents are as they were"

# All figures under one date are from one run.
if [ -n "$some" ]; then exit; fi

# ---- write ----

# place DOCUMENT NAME: replaces the text between the marks of this name by the standard input, in a copy.
place() {
    awk -v name="$2" '
        NR == FNR { text = text $0 "\n"; next }
        $0 == "<!-- /" name " -->" { inside = 0 }
        !inside { print }
        $0 == "<!-- " name " -->" { inside = 1; printf "%s", text }' - "$out/documents/$1" >"$out/document"
    mv "$out/document" "$out/documents/$1"
}

# take NAME ROW LABEL: prints a row of another table for the headline: NodeSync, Redis with replicas,
# Redis alone, etcd. Only the table of the rivals has all four.
take() {
    awk -F' *[|] *' -v row="$2" -v label="$3" -v table="$1" '
        $2 == row {
            sub(/, at most.*/, "", $3)
            for (cell = 3; cell <= 6; cell++) sub(/ \(.*/, "", $cell)
            if (table == "zones") { $3 = $4; $4 = $6; $5 = $6 = "" }
            else if (table != "rivals") { $5 = $4; $4 = "" }
            line = sprintf("| %s | %s | %s | %s | %s |", label, $3, $4, $5, $6)
            gsub(/\|  /, "| ", line)
            print line
            found = 1
        }
        END { exit !found }' "$out/$1.md" || die "$1 has no row \"$2\""
}

headline() {
    printf '| | NodeSync | Redis, 2 replicas | Redis alone | etcd |\n|---|---:|---:|---:|---:|\n'
    take rivals 'strong SET' 'strong SETs a second'
    take rivals 'strong GET' 'strong GETs a second'
    take zones 'web server, requests a second' 'across zones: web requests a second'
    take zones 'BullMQ, jobs a second' 'across zones: BullMQ jobs a second'
    take failures "pause after \`kill -9\` of the leader" "pause when the leader's process dies"
    take failures "pause after \`SIGSTOP\` of the leader" 'pause when it freezes'
    take data 'ten million keys: memory for each' 'memory for a key with a 64-byte string'
}

mkdir -p "$out/documents/docs/reference"
cp README.md "$out/documents/"
cp docs/reference/performance.md "$out/documents/docs/reference/"
headline >"$out/headline.md"
place README.md headline <"$out/headline.md"
{ tr '\n' ' ' <"$out/measured.md" && echo; } | fold -s -w 120 | sed 's/ *$//' | place docs/reference/performance.md measured
for name in "${tables[@]}"; do
    # Not every script separates thousands.
    grep -Ev "${left_out[$name]:-^$}" "$out/$name.md" | sed -E ':again; s/( [0-9]+)([0-9]{3}[ ,])/\1,\2/; t again' |
        place docs/reference/performance.md "$name"
done
if [ -n "$quick" ]; then
    echo "the documents would be those in $out/documents" >&2
    exit
fi
cp -r "$out/documents/." .
cp "$out/rivals/rivals.svg" "$out/failover.svg" docs/charts/
git diff --stat -- README.md docs
