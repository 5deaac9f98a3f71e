"""RQ: a worker does each job once, and its result arrives."""

import time

import producer
from redis import Redis
from rq import Queue


def result(job):
    end = time.monotonic() + 30
    while job.return_value() is None and time.monotonic() < end:
        time.sleep(0.01)
    return job.return_value()


if __name__ == "__main__":
    queue = Queue(connection=Redis.from_url(producer.URL))
    # An idle worker waits for minutes in BLPOP, and redis-py 8 gives up on a reply after 5 seconds.
    url = f"--url={producer.URL}?socket_timeout=600"
    worker = ["rq", "worker", "--quiet", url, "--worker-class=rq.SimpleWorker"]
    producer.run(worker, lambda number: queue.enqueue(producer.square, number), result)
