"""Hands each job to one worker: a queue on a stream with a consumer group.

    pip install redis
    python3 examples/job_queue.py 10 127.0.0.1:5000 127.0.0.1:5001

The arguments are seconds and nodes. Kill any other node meanwhile: no job is lost, and none is delivered twice. One
worker crashes with a job in hand, and the others claim that job.
"""

import sys
import time
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import redis

STREAM, GROUP = "jobs", "workers"

# A job that is pending for this long belongs to a dead worker. Choose more than the longest job takes.
CLAIM_AFTER_MS = 2000


def connect(node: str) -> redis.Redis:
    return redis.Redis.from_url(f"redis://{node}", decode_responses=True)


def produce(node: str, end: float) -> list[str]:
    """Adds jobs until `end`. Returns their names."""
    client = connect(node)
    names: list[str] = []
    while time.monotonic() < end:
        names.append(f"report-{len(names)}")
        client.xadd(STREAM, {"name": names[-1]})
        time.sleep(0.01)
    return names


def take(client: redis.Redis, worker: str) -> Any:
    """Returns new jobs as pairs of id and fields. They stay pending for this worker until it acknowledges them."""
    streams: Any = client.xreadgroup(GROUP, worker, {STREAM: ">"}, count=10, block=200)
    return streams[0][1] if streams else []


def work(node: str, worker: str, end: float) -> tuple[list[str], list[str]]:
    """Does jobs until none is left after `end`. Returns the names of those delivered, and of those claimed."""
    client = connect(node)
    delivered: list[str] = []
    claimed: list[str] = []
    while time.monotonic() < end or client.xlen(STREAM) > 0:
        jobs, done = take(client, worker), delivered
        if not jobs:
            jobs, done = client.xautoclaim(STREAM, GROUP, worker, CLAIM_AFTER_MS)[1], claimed
        for job_id, fields in jobs:
            done.append(fields["name"])
            # Only after the work: a crash before this line repeats the job, and does not lose it.
            transaction = client.pipeline()
            transaction.xack(STREAM, GROUP, job_id)
            transaction.xdel(STREAM, job_id)
            transaction.execute()
    return delivered, claimed


def main(seconds: str, *nodes: str) -> None:
    client = connect(nodes[0])
    client.delete(STREAM)
    client.xgroup_create(STREAM, GROUP, mkstream=True)
    # This worker takes a job and never acknowledges it.
    client.xadd(STREAM, {"name": "abandoned"})
    take(client, "crashed")
    print("running", flush=True)

    end = time.monotonic() + float(seconds)
    with ThreadPoolExecutor() as pool:
        workers = [pool.submit(work, node, f"worker-{number}", end) for number, node in enumerate(nodes)]
        added = produce(nodes[0], end)
    # The producer's last job may have arrived after the workers had left.
    results = [worker.result() for worker in workers] + [work(nodes[0], "last", end)]
    delivered = [name for names, _ in results for name in names]
    claimed = [name for _, names in results for name in names]

    # A worker that stalls for CLAIM_AFTER_MS loses its job to a claim, so only claims may repeat a job.
    assert sorted(delivered) == sorted(added), f"{len(added)} jobs, {len(delivered)} deliveries"
    assert "abandoned" in claimed, "no worker has claimed the job of the crashed one"
    print(f"{len(added)} jobs, each delivered once; {len(claimed)} claimed")


if __name__ == "__main__":
    main(*sys.argv[1:])
