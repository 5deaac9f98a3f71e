"""Dramatiq, whose broker is one script."""

import dramatiq
import producer
from dramatiq.brokers.redis import RedisBroker
from dramatiq.results import Results
from dramatiq.results.backends import RedisBackend

broker = RedisBroker(url=producer.URL)
# redis-py ends a blocking read after 5 s, and a worker may take longer to start.
backend = RedisBackend(url=f"{producer.URL}?socket_timeout=60")
broker.add_middleware(Results(backend=backend))
dramatiq.set_broker(broker)
square = dramatiq.actor(producer.square, store_results=True)

if __name__ == "__main__":
    worker = ["dramatiq", "dramatiq_tasks", "--processes=1", "--threads=2"]
    producer.run(worker, square.send, lambda task: task.get_result(block=True, timeout=30_000))
