"""The two modes of a program, which `clients.rs` describes."""

import os
import sys

PORTS = [int(port) for port in os.environ["PORTS"].split()]
SENTINEL_OPTIONS = {"password": os.environ["SENTINEL_PASSWORD"] or None}


def note(number):
    with open(os.environ["DONE"], "a") as done:
        done.write(f"{number}\n")


def run(add, work):
    if sys.argv[1] == "work":
        work(sys.argv[2])
        return
    for line in sys.stdin:
        try:
            add(*line.split())
            print("ok", flush=True)
        except Exception as error:
            print(repr(error), file=sys.stderr)
            print("failed", flush=True)
