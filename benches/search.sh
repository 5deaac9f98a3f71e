#!/usr/bin/env bash
# Compares search with a Redis that has the search module, with faiss and with hnswlib. Prints medians as a
# Markdown table.
#
#   SEARCH_SERVER=PROGRAM benches/search.sh [--rounds N] [--vectors N] [--documents N] [--seconds S] [PART ...]
#
# The parts are flat, hnsw, documents and writes; all of them take about 20 minutes. With QUICK=1 in the
# environment they show only that they run. SEARCH_SERVER is a program that starts such a Redis, for example a
# script around redis-server --loadmodule. PYTHON names an interpreter with the packages:
# pip install faiss-cpu hiredis hnswlib numpy redis. benches/search_parts.py describes the measurements.
set -euo pipefail
# shellcheck source=benches/cluster.sh
source "$(dirname "${BASH_SOURCE[0]}")/cluster.sh"

sizes=()
if [ -n "${QUICK:-}" ]; then sizes=(--rounds 1 --vectors 2000 --documents 10000 --seconds 0.5); fi
# The libraries get one core, as a query does.
OMP_NUM_THREADS=1 OPENBLAS_NUM_THREADS=1 "${PYTHON:-python3}" -B "$root/benches/search_parts.py" \
    --nodesync "$NODESYNC" --redis "${SEARCH_SERVER:?it names a Redis with the search module}" --dir "$scratch" \
    "$@" "${sizes[@]}"
