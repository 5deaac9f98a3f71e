"""Compares NodeSync with Redis or Valkey across three zones, and prints medians as a Markdown table.

Needs Linux, cc, Node.js with the BullMQ of `.ci/install --libraries`, and redis-benchmark or valkey-benchmark.
All traffic stays on the loopback device. The first failure ends the run without a table.
"""

import argparse
import os
import shutil
import signal
import statistics
import subprocess
import sys
import tempfile
from collections import defaultdict
from contextlib import ExitStack
from pathlib import Path

from idle import wait_until_idle
from loads import ROWS, Load
from zones import LEADER_ZONE, ZONES, Failure, Network, host, start_group, start_redis, start_two_groups

OURS = AT_LEADER, AT_OWN_ZONE, TWO_GROUPS = "at the leader", "in the own zone", "two groups"

# The figure of each round, by row and by one of `OURS` or the program of a rival.
Figures = dict[tuple[str, str], list[float]]


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="benches/rivals.sh --zones", description=__doc__)
    add = parser.add_argument
    add("--zones", action="store_true", help=argparse.SUPPRESS)
    add("--binary", required=True, metavar="FILE", help="the NodeSync to measure; rivals.sh builds one by default")
    add("--servers", default=os.environ.get("RIVAL_SERVERS"), metavar="FILES", help="programs of Redis and Valkey")
    add("--rtt-us", type=int, default=1000, metavar="N", help="added to a round trip between zones (%(default)s)")
    add("--sync-us", type=int, default=1000, metavar="N", help="added to a sync (%(default)s)")
    add("--rounds", type=int, default=3, metavar="N", help="starts of each system (%(default)s)")
    add("--seconds", type=float, default=3, help="measured time of a rate (%(default)s)")
    add("--quick", dest="seconds", action="store_const", const=0.5, help="half a second, for a first look")
    add("--rows", default="", metavar="WORDS", help="only the rows with one of these words, such as web,BullMQ")
    add("--node-args", default="", metavar="FLAGS", help="flags for NodeSync's nodes")
    add("--dir", help="directory for data, on the disk to be measured")
    args = parser.parse_args()
    if args.rounds < 1 or args.seconds <= 0 or min(args.rtt_us, args.sync_us) < 0:
        parser.error("rounds and seconds must be positive, and no delay may be negative")
    words = args.rows.split(",")
    if not all(any(word in row for row in ROWS) for word in words):
        parser.error(f"the rows are: {'; '.join(ROWS)}")
    args.rows = [row for row in ROWS if any(word in row for word in words)]
    args.servers = args.servers.split(",") if args.servers else installed("server", [])
    args.generator = installed("benchmark", args.servers)[0]
    return args


def installed(kind: str, beside: list[str]) -> list[str]:
    """Valkey's and Redis's programs of this kind, beside other programs or in the PATH."""
    path = os.pathsep.join([*filter(None, map(os.path.dirname, beside)), *os.get_exec_path()])
    programs = [found for maker in ("valkey", "redis") if (found := shutil.which(f"{maker}-{kind}", path=path))]
    if not programs:
        raise Failure(f"neither valkey-{kind} nor redis-{kind} is installed")
    return programs


def measure(args: argparse.Namespace, network: Network, system: str, figures: Figures) -> None:
    """Starts a system, and measures each row once."""
    with ExitStack() as stack:
        if system in OURS:
            start = start_two_groups if system == TWO_GROUPS else start_group
            servers = start(stack, network, args.binary, args.node_args.split())
        else:
            servers = start_redis(stack, network, system)
        is_near = system in (AT_OWN_ZONE, TWO_GROUPS)
        addresses = [(host(zone if is_near else LEADER_ZONE, seen_from=zone), servers.port) for zone in ZONES]
        for row in args.rows:
            wait_until_idle()
            figure = ROWS[row](Load(addresses, args.generator, args.seconds))
            print(f"{system}: {row}: {figure:.1f}", file=sys.stderr)
            figures[row, system].append(figure)
        # It fails if a server has ended meanwhile.
        servers.wait_for_leader()


def print_table(args: argparse.Namespace, figures: Figures) -> None:
    print(f"| across zones | {' | '.join(OURS)} | Redis, 2 replicas |\n|---|---:|---:|---:|---:|")
    for row in args.rows:
        is_time = row.endswith(", ms")
        ours, rivals = ([statistics.median(figures[row, it]) for it in systems] for systems in (OURS, args.servers))
        cells = [*ours, min(rivals) if is_time else max(rivals)]
        print(f"| {row} | {' | '.join(format(cell, '.1f' if is_time else ',.0f') for cell in cells)} |")


def main() -> None:
    args = parse_arguments()
    for program in args.binary, *args.servers:
        subprocess.run([program, "--version"], stdout=sys.stderr, check=True)
    print(f"Load average (should be near 0): {os.getloadavg()[0]:.2f}", file=sys.stderr)
    systems = [*OURS, *args.servers]
    figures: Figures = defaultdict(list)
    with tempfile.TemporaryDirectory(dir=args.dir) as directory:
        network = Network(Path(directory).resolve(), args.rtt_us, args.sync_us)
        network.build()
        for _ in range(args.rounds):
            for system in systems:
                measure(args, network, system, figures)
            # A drift of the machine's speed must not always favour the same system.
            systems.reverse()
    print_table(args, figures)


if __name__ == "__main__":
    # An exception ends the servers and removes their data.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        main()
    except (Failure, OSError, subprocess.SubprocessError) as error:
        sys.exit(f"rivals: {error}")
    except KeyboardInterrupt:
        sys.exit("rivals: asked to stop")
