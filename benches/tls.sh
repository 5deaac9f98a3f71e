#!/usr/bin/env bash
# Compares clients by TLS with those in clear text, in turn, at the same cluster: SETs and GETs a
# second, their processor time, and the memory of an idle connection. Does the same for a rival: the last
# of RIVAL_SERVERS, or else valkey-server or redis-server. Prints a Markdown table of multiples. Needs
# redis-benchmark with TLS, openssl and python3.
#
#   benches/tls.sh [ROUNDS]
set -euo pipefail
shopt -s inherit_errexit
# shellcheck source=benches/cluster.sh
. "$(dirname "${BASH_SOURCE[0]}")/cluster.sh"
rounds=${1:-3}
rival=${RIVAL_SERVERS:-$(command -v valkey-server || echo redis-server)}
rival=$(command -v "${rival##*,}") || { echo "the rival is missing: see benches/tls.sh" >&2 && exit 1; }
rival=$(realpath --no-symlinks "$rival")

# down removes all that is in the scratch directory, so the certificates have one of their own.
files=$(mktemp -d)
trap 'down; rm -rf "$scratch" "$files"' EXIT
cd "$files"
key() { openssl genpkey -quiet -algorithm EC -pkeyopt ec_paramgen_curve:prime256v1 -out "$1"; }
key ca.key
openssl req -x509 -new -key ca.key -subj /CN=ca -days 2 -out ca.crt
key node.key
openssl req -new -key node.key -subj /CN=node -out node.csr
openssl x509 -req -in node.csr -CA ca.crt -CAkey ca.key -CAcreateserial -days 2 -out node.crt \
    -extfile <(echo subjectAltName=IP:127.0.0.1) 2>/dev/null

up --tls-cert-file "$files/node.crt" --tls-key-file "$files/node.key" --tls-auth-clients no

# The rival is a primary with two replicas and AOF always. It takes TLS on a port of its own.
rival_ports=($((ports[2] + 1)) $((ports[2] + 2)) $((ports[2] + 3)))
for port in "${rival_ports[@]}"; do
    mkdir "$scratch/$port"
    role=()
    [ "$port" = "${rival_ports[2]}" ] || role=(--replicaof 127.0.0.1 $((rival_ports[2] + 3)))
    "$rival" --bind 127.0.0.1 --port "$port" --tls-port $((port + 3)) --dir "$scratch/$port" --save '' \
        --appendonly yes --appendfsync always --repl-diskless-sync-delay 0 --tls-replication yes \
        --tls-cert-file "$files/node.crt" --tls-key-file "$files/node.key" --tls-ca-cert-file "$files/ca.crt" \
        --tls-auth-clients no "${role[@]}" >"$scratch/$port.log" 2>&1 &
    extra+=($!)
done
deadline=$((SECONDS + 30))
for port in "${rival_ports[@]:0:2}"; do
    until [ "$(info "$port" master_link_status 2>/dev/null)" = up ]; do
        ((SECONDS < deadline)) || fail "$rival has no replicas; is it built with TLS?"
        sleep 0.1
    done
done

# ticks PID: the processor time of a process.
ticks() { awk '{ print $14 + $15 }' "/proc/$1/stat"; }

# load COMMAND PID PORT FLAGS: requests a second of 50 clients, and the server's microseconds for each.
load() {
    local command=$1 pid=$2 port=$3 before rate sent
    shift 3
    await_idle
    for_a_round send "$@"
    awk "BEGIN { print $rate, ($(ticks "$pid") - $before) * 1e6 / $(getconf CLK_TCK) / $sent }"
}

# send FLAGS: one run of `load`, which sets its `before`, `rate` and `sent`.
send() {
    before=$(ticks "$pid") sent=$requests
    rate=$(redis-benchmark -p "$port" -c 50 -n "$requests" -d 100 -t "$command" --csv "$@" |
        awk -F '","' 'END { print $2; exit !($2 > 0) }')
}

# compare COMMAND PID PORT TLS_PORT: the figures of `load` by TLS, as multiples of clear text.
compare() {
    local in_clear by_tls
    # The first of two runs has an advantage, so they take turns.
    if ((round % 2 == 1)); then in_clear=$(load "$1" "$2" "$3"); fi
    by_tls=$(load "$1" "$2" "$4" --tls --cacert ca.crt)
    if ((round % 2 == 0)); then in_clear=$(load "$1" "$2" "$3"); fi
    echo "$(<"/proc/$2/comm") $1, a second and microseconds: $in_clear in clear text, $by_tls by TLS" >&2
    awk '{ print $3 / $1, $4 / $2 }' <<<"$in_clear $by_tls"
}

# memory PORT PID clear|tls: KB that each of a thousand idle connections takes at a fresh node.
memory() {
    await_idle
    python3 - "$1" "$2" "$3" <<'PYTHON'
import socket, ssl, sys
port, pid, by_tls = int(sys.argv[1]), sys.argv[2], sys.argv[3] == "tls"
def resident():
    return next(int(line.split()[1]) for line in open(f"/proc/{pid}/status") if line.startswith("VmRSS"))
context, before, clients = ssl.create_default_context(cafile="ca.crt"), resident(), []
for _ in range(1000):
    client = socket.create_connection(("127.0.0.1", port))
    client = context.wrap_socket(client, server_hostname="127.0.0.1") if by_tls else client
    client.sendall(b"PING\r\n")
    client.recv(16)
    clients.append(client)
print((resident() - before) / 1000)
PYTHON
}

in_clear_kb=$(memory "${ports[0]}" "${pids[0]}" clear)
by_tls_kb=$(memory "${ports[1]}" "${pids[1]}" tls)
rival_in_clear_kb=$(memory "${rival_ports[0]}" "${extra[0]}" clear)
rival_by_tls_kb=$(memory $((rival_ports[1] + 3)) "${extra[1]}" tls)
for ((round = 1; round <= rounds; round++)); do
    for command in set get; do
        ours=$(compare "$command" "$leader" "${ports[2]}" "${ports[2]}")
        theirs=$(compare "$command" "${extra[2]}" "${rival_ports[2]}" $((rival_ports[2] + 3)))
        echo "strong ${command^^}s a second, 50 clients|${ours% *}|${theirs% *}"
        echo "the leader's time for a ${command^^}|${ours#* }|${theirs#* }"
    done
done >"$files/figures"
awk "BEGIN { OFS = \"|\"; print \"memory of an idle connection\",
    $by_tls_kb / $in_clear_kb, $rival_by_tls_kb / $rival_in_clear_kb }" >>"$files/figures"
row 'by TLS, multiples of clear text' NodeSync "$("$rival" --version | sed 's/ server v=\([^ ]*\).*/ \1/')"
echo '|---|---:|---:|'
medians <"$files/figures" | awk -F'|' '{ printf "| %s | %.2f | %.2f |\n", $1, $2, $3 }'
