#!/usr/bin/env bash
# Times a page of KEYRANGE with 1,000 keys among a million, at the leader of three nodes, and the
# slowest SET of another client meanwhile. The first pages build the order of the keys.
# Prints a Markdown table. Needs python3.
#
#   benches/ranges.sh [KEYS] [ROUNDS]
set -euo pipefail
# shellcheck source=benches/cluster.sh
. "$(dirname "${BASH_SOURCE[0]}")/cluster.sh"
keys=${1:-1000000}
rounds=${2:-21}

# shellcheck disable=SC2119 # the nodes need no flags
up
row "a page of 1,000 among $keys keys" 'median, ms' 'slowest, ms' 'slowest SET meanwhile, ms'
echo '|---|---:|---:|---:|'
PYTHONPATH=$root/benches python3 -B - "${ports[-1]}" "$keys" "$rounds" $$ <<'PYTHON'
import io, socket, statistics, sys, threading, time
from idle import wait_until_idle
port, keys, rounds, script = map(int, sys.argv[1:])

def connect():
    return socket.create_connection(("127.0.0.1", port)).makefile("rwb")

def read(link):
    line = link.readline()
    assert line[:1] in (b"+", b"$", b"*"), line
    if line[:1] == b"*":
        return [read(link) for _ in range(int(line[1:]))]
    return link.read(int(line[1:]) + 2) if line[:1] == b"$" else line

def timed(link, words):
    request = "".join([f"*{len(words)}\r\n"] + [f"${len(word)}\r\n{word}\r\n" for word in words])
    start = time.perf_counter()
    # The reply to PING marks the end. Parsing would take longer here than the node does.
    link.write(request.encode() + b"*1\r\n$4\r\nPING\r\n")
    link.flush()
    replies = b""
    while not replies.endswith(b"+PONG\r\n"):
        replies += link.read1(1 << 20) or sys.exit("the node has closed the connection")
    took = 1000 * (time.perf_counter() - start)
    return read(io.BytesIO(replies)), took

def measure(name, work):
    wait_until_idle(script)
    is_over, sets = threading.Event(), []
    def write():
        link = connect()
        while not is_over.wait(0.001) or not sets:
            sets.append(timed(link, ["SET", "other", "1"])[1])
    writer = threading.Thread(target=write, daemon=True)
    writer.start()
    times = [work() for _ in range(rounds)]
    is_over.set()
    writer.join()
    figures = f"{statistics.median(times):.1f} | {max(times):.1f}" if times[0] else "- | -"
    print(f"| {name} | {figures} | {max(sets):.1f} |")

def page(options):
    items, took = timed(reader, f"KEYRANGE {options} LIMIT 1000".split())
    assert len(items) == 1000, len(items)
    return took

reader = connect()
names = [f"key:{number:012}" for number in range(keys)] + [f"{{tag}}:{number}" for number in range(2000)]
for first in range(0, len(names), 1000):
    timed(reader, ["MSET"] + [word for name in names[first:first + 1000] for word in (name, "v" * 64)])
measure("no reader", lambda: time.sleep(0.1))
measure("the first keys", lambda: page("- +"))
measure("from the middle, with values", lambda: page(f"(key:{keys // 2:012} + WITHVALUES"))
measure("a prefix, reversed", lambda: page("- + PREFIX key: REV"))
measure("a prefix with a hash tag", lambda: page("- + PREFIX {tag}:"))
PYTHON
