"""The measurements of `search.sh`.

A rate counts queries for each second of processor time, so it is that of one core. For a server this includes the
network, the protocol and all threads. The libraries are called directly. In each round the systems take turns.
Memory is the growth of the resident set, with the documents.

flat       exact search for the 10 nearest vectors by COSINE, beside faiss
hnsw       the same in a graph with M 16 and EF_CONSTRUCTION 200, beside hnswlib. Each system uses the smallest
           EF_RUNTIME that gives it a recall of 0.95. Then NodeSync is killed and started again.
documents  hashes with two tags, a number and eight words: the build of their index, filters, and a restart
writes     the processor time of an HSET that replaces a document, at the leader of three nodes
"""

# The linters run without these packages.
# mypy: disable-error-code="import-not-found, import-untyped"

import argparse
import gc
import random
import signal
import statistics
import sys
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager
from functools import partial
from itertools import accumulate
from pathlib import Path
from typing import Any

import faiss
import hnswlib
import numpy
from idle import wait_until_idle
from search_servers import Client, Command, Server, running

DIMENSIONS, K, QUERIES, RECALL = 384, 10, 500, 0.95
QUERY_CLIENTS, WRITE_CLIENTS = 8, 64
VECTOR = f"6 TYPE FLOAT32 DIM {DIMENSIONS} DISTANCE_METRIC COSINE"
TAGS_AND_NUMBER = "city TAG kind TAG price NUMERIC"
WITH_TEXT = f"{TAGS_AND_NUMBER} title TEXT"
LIBRARY = "faiss, hnswlib"

# Redis would otherwise cut a slow query short, and answer with what it has.
QUERY_OPTIONS = ("NOCONTENT", "DIALECT", 2, "TIMEOUT", 60_000)


class Run:
    """The settings of a run, and its figures."""

    def __init__(self, settings: argparse.Namespace) -> None:
        self.settings = settings
        self.rows: dict[str, tuple[str, dict[str, list[float]]]] = {}

    def servers(self, nodes: int = 1) -> AbstractContextManager[list[Server]]:
        return running(self.settings.nodesync, self.settings.redis, self.settings.dir, nodes)

    def turns(self, servers: list[Server]) -> Iterator[Server]:
        for number in range(self.settings.rounds):
            yield from reversed(servers) if number % 2 else servers

    def add(self, row: str, form: str, system: str, figure: float) -> None:
        print(f"{row}: {system}: {form.format(figure)}", file=sys.stderr)
        self.rows.setdefault(row, (form, {}))[1].setdefault(system, []).append(figure)

    def add_rate(self, row: str, server: Server, queries: list[Command]) -> None:
        self.add(row, "{:,.0f}", server.name, 1 / server.cost(queries, QUERY_CLIENTS, self.settings.seconds))

    def add_library_rate(self, row: str, search: Callable[[], object], queries: int) -> None:
        """`search` answers this many queries."""
        began, count = time.process_time(), 0
        while time.process_time() < began + self.settings.seconds:
            search()
            count += queries
        self.add(row, "{:,.0f}", LIBRARY, count / (time.process_time() - began))

    def print_table(self) -> None:
        systems = ["NodeSync", "Redis alone", LIBRARY]
        print(f"| | {' | '.join(systems)} |\n|---|---:|---:|---:|")
        for row, (form, figures) in self.rows.items():
            summary = max if row.startswith("longest") else statistics.median
            cells = [f" {form.format(summary(figures[name]))} " if name in figures else " " for name in systems]
            print(f"| {row} |{'|'.join(cells)}|")


class Vectors:
    """Vectors like embeddings: 100 clusters that overlap, near a subspace of 64 dimensions."""

    def __init__(self, count: int) -> None:
        rng, total = numpy.random.default_rng(1), count + QUERIES
        latent = rng.standard_normal((100, 64))[rng.integers(100, size=total)] + rng.standard_normal((total, 64))
        points = latent @ rng.standard_normal((64, DIMENSIONS)) + 0.8 * rng.standard_normal((total, DIMENSIONS))
        points = (points / numpy.linalg.norm(points, axis=1, keepdims=True)).astype("<f4")
        self.stored: Any = points[:count]
        self.queries: Any = points[count:]
        self.exact: Any = faiss.IndexFlatIP(DIMENSIONS)
        self.exact.add(self.stored)
        self.nearest: list[list[int]] = self.exact.search(self.queries, K)[1].tolist()

    def writes(self) -> Iterator[Command]:
        return (("HSET", key, "vector", vector.tobytes()) for key, vector in enumerate(self.stored))

    def searches(self, option: str = "") -> list[Command]:
        words = ("FT.SEARCH", "index", f"*=>[KNN {K} @vector $query{option}]", *QUERY_OPTIONS)
        return [(*words, "PARAMS", 2, "query", query.tobytes()) for query in self.queries]

    def recall(self, results: list[list[int]]) -> float:
        found = sum(len(set(result) & set(nearest)) for result, nearest in zip(results, self.nearest, strict=False))
        return found / (K * len(results))

    def recall_of(self, server: Server, searches: list[Command]) -> float:
        return self.recall([[int(key) for key in server.client.call(*search)[1:]] for search in searches])


def index_vectors(run: Run, server: Server, vectors: Vectors, algorithm: str) -> float:
    """Stores and indexes the vectors, and adds their memory. Returns the processor seconds of the build."""
    empty = server.resident_bytes()
    server.send_all(vectors.writes())
    wait_until_idle()
    before = server.processor_time()
    server.create_index(f"vector VECTOR {algorithm} {VECTOR}")
    each = (server.resident_bytes() - empty) / len(vectors.stored)
    run.add(f"{algorithm}: memory for a document", "{:,.0f} bytes", server.name, each)
    return server.processor_time() - before


def flat(run: Run) -> None:
    vectors, row = Vectors(run.settings.vectors), "FLAT: queries a second"
    with run.servers() as servers:
        for server in servers:
            index_vectors(run, server, vectors, "FLAT")
            # Rounding may swap the last result with the next one.
            if vectors.recall_of(server, vectors.searches()[:50]) < 0.99:
                raise SystemExit(f"{server.name} and faiss find different vectors")
        for server in run.turns(servers):
            run.add_rate(row, server, vectors.searches())
            if server is servers[-1]:
                # One query a call: with many, faiss would read each vector once for all of them.
                run.add_library_rate(row, lambda: vectors.exact.search(vectors.queries[:1], K), 1)


def smallest_ef(recall_at: Callable[[int], float]) -> int:
    ef = K
    while recall_at(ef) < RECALL:
        if ef > 2000:
            raise SystemExit(f"no EF_RUNTIME gives a recall of {RECALL}")
        ef += 1 + ef // 30
    return ef


def hnsw(run: Run) -> None:
    vectors = Vectors(run.settings.vectors)
    build_row, rate_row = "HNSW: processor time of the build", f"HNSW: queries a second at a recall of {RECALL}"

    def server_recall(server: Server, ef: int) -> float:
        return vectors.recall_of(server, vectors.searches(f" EF_RUNTIME {ef}"))

    def library_recall(ef: int) -> float:
        graph.set_ef(ef)
        return vectors.recall(graph.knn_query(vectors.queries, K)[0].tolist())

    with run.servers() as servers:
        efs = {}
        for server in servers:
            run.add(build_row, "{:,.0f} s", server.name, index_vectors(run, server, vectors, "HNSW"))
            efs[server.name] = smallest_ef(partial(server_recall, server))
        graph, began = hnswlib.Index("cosine", DIMENSIONS), time.process_time()
        graph.init_index(len(vectors.stored), M=16, ef_construction=200)
        graph.set_num_threads(1)
        graph.add_items(vectors.stored)
        run.add(build_row, "{:,.0f} s", LIBRARY, time.process_time() - began)
        efs[LIBRARY] = smallest_ef(library_recall)
        servers[0].wait_for_index_file()
        for server in run.turns(servers):
            run.add_rate(rate_row, server, vectors.searches(f" EF_RUNTIME {efs[server.name]}"))
            if server is servers[-1]:
                # All queries in one call, so that Python's time does not count against the library.
                run.add_library_rate(rate_row, lambda: graph.knn_query(vectors.queries, K), QUERIES)
        for system, ef in efs.items():
            run.add("HNSW: `EF_RUNTIME` for that", "{:.0f}", system, ef)
        # Redis would take as long as for its build.
        for server in run.turns(servers[:1]):
            restart(run, server, "HNSW: restart", len(vectors.stored))
            recall = server_recall(server, efs[server.name])
            run.add("HNSW: recall after the restart", "{:.3f}", server.name, recall)


def document_writes(count: int, seed: int) -> Iterator[Command]:
    """100 cities, 4 kinds, 10,000 prices, and 20,000 words whose frequencies follow Zipf's law."""
    rng = random.Random(seed)
    words = [f"word{rank}" for rank in range(20_000)]
    weights = list(accumulate(1 / (1 + rank) for rank in range(len(words))))
    for key in range(count):
        tags = ("city", f"city{rng.randrange(100)}", "kind", f"kind{rng.randrange(4)}")
        title = " ".join(rng.choices(words, cum_weights=weights, k=8))
        yield ("HSET", key, *tags, "price", rng.randrange(10_000), "title", title)


def filters(field: str, tags: int, prices: int) -> list[Command]:
    """Queries for one tag and a range of this many prices."""
    rng = random.Random(1)
    starts = [rng.randrange(10_000 - prices) for _ in range(QUERIES)]
    texts = [f"@{field}:{{{field}{rng.randrange(tags)}}} @price:[{low} ({low + prices}]" for low in starts]
    return [("FT.SEARCH", "index", text, *QUERY_OPTIONS) for text in texts]


def build_beside_client(run: Run, server: Server) -> None:
    """Builds the index while another client reads and writes in turn."""

    def build() -> float:
        client, began = Client(server.port), time.monotonic()
        client.call("FT.CREATE", "index", "SCHEMA", *WITH_TEXT.split())
        server.wait_for_index(client)
        client.close()
        return time.monotonic() - began

    commands = {"read": ("HGET", "0", "price"), "write": ("SET", "other", "value")}
    longest = dict.fromkeys(commands, 0.0)
    with ThreadPoolExecutor(1) as pool:
        building = pool.submit(build)
        while not building.done():
            for name, command in commands.items():
                began = time.monotonic()
                server.client.call(*command)
                longest[name] = max(longest[name], time.monotonic() - began)
            # A client without pauses would take a core from the build.
            time.sleep(0.001)
    run.add("documents: build of the index", "{:.1f} s", server.name, building.result())
    for name, seconds in longest.items():
        run.add(f"longest wait of a {name} meanwhile", "{:.0f} ms", server.name, seconds * 1000)
    wait_until_idle()


def restart(run: Run, server: Server, row: str, count: int) -> None:
    """Kills the server once it has saved its index. Work that is left after the start shows as processor time."""
    server.wait_for_index_file()
    server.kill()
    began = time.monotonic()
    server.start()
    server.wait_until(lambda: server.client.call("EXISTS", count - 1))
    run.add(f"{row}: until a key is served", "{:.2f} s", server.name, time.monotonic() - began)
    # Redis answers from a part of the index meanwhile, so the count decides.
    server.wait_for_index(server.client, pause=0.01)
    everything = ("FT.SEARCH", "index", "*", "LIMIT", 0, 0, *QUERY_OPTIONS)
    server.wait_until(lambda: server.client.call(*everything) == [count], pause=0.1)
    run.add(f"{row}: until a query finds all", "{:.2f} s", server.name, time.monotonic() - began)
    wait_until_idle()
    run.add(f"{row}: processor time until idle", "{:.1f} s", server.name, server.processor_time())


def documents(run: Run) -> None:
    count = run.settings.documents
    with run.servers() as servers:
        for server in servers:
            empty = server.resident_bytes()
            server.send_all(document_writes(count, seed=1))
            wait_until_idle()
            build_beside_client(run, server)
            each = (server.resident_bytes() - empty) / count
            run.add("documents: memory for each", "{:,.0f} bytes", server.name, each)
        for share, queries in ("0.1", filters("city", 100, 1000)), ("10", filters("kind", 4, 4000)):
            if len({tuple(server.client.call(*query)[0] for query in queries[:20]) for server in servers}) > 1:
                raise SystemExit("the servers count different matches")
            for server in run.turns(servers):
                run.add_rate(f"tag and range, {share} % match: queries a second", server, queries)
        for server in run.turns(servers):
            restart(run, server, "restart", count)


def writes(run: Run) -> None:
    count = min(run.settings.vectors, run.settings.documents)
    vector_writes = list(Vectors(count).writes())
    text_writes = list(document_writes(count, seed=1))
    loads = [
        ("a document", text_writes, {"tags and number": TAGS_AND_NUMBER, "with text": WITH_TEXT}),
        ("a vector", vector_writes, {"FLAT": f"vector VECTOR FLAT {VECTOR}"}),
    ]
    rng = random.Random(1)
    for subject, contents, schemas in loads:
        with run.servers(nodes=3) as servers:
            for server in servers:
                server.send_all(contents)
                wait_until_idle()
            for server in run.turns(servers):
                for name, schema in {"no index": "", **schemas}.items():
                    if schema:
                        server.create_index(schema)
                    # Each write gives a key the fields of another one, so that it changes the index.
                    changes = (("HSET", rng.randrange(count), *write[2:]) for write in contents * 2)
                    cost = server.cost(changes, WRITE_CLIENTS, run.settings.seconds)
                    run.add(f"HSET of {subject}, {name}", "{:.0f} µs", server.name, cost * 1e6)
                    if schema:
                        server.drop_index()


def main() -> None:
    parts = {part.__name__: part for part in (flat, hnsw, documents, writes)}
    parser = argparse.ArgumentParser("benches/search.sh")
    for name in "--nodesync", "--redis":
        parser.add_argument(name, required=True, help=argparse.SUPPRESS)
    parser.add_argument("--dir", type=Path, required=True, help=argparse.SUPPRESS)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--vectors", type=int, default=100_000)
    parser.add_argument("--documents", type=int, default=1_000_000)
    parser.add_argument("--seconds", type=float, default=4, help="the length of one load")
    parser.add_argument("parts", nargs="*", metavar="PART", help=", ".join(parts))
    run = Run(parser.parse_args())
    if unknown := set(run.settings.parts) - set(parts):
        parser.error(f"no such part: {', '.join(unknown)}")
    # An exception ends the servers, and the default action of a signal would not.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    # A collection would look like a wait for the server.
    gc.disable()
    for name in run.settings.parts or parts:
        parts[name](run)
    run.print_table()


if __name__ == "__main__":
    main()
