"""arq: a worker does each job once, and its result arrives."""

import asyncio

from arq import Worker, create_pool
from arq.connections import RedisSettings
from rounds import NODES, rounds

done = []


async def square(_, number):
    done.append(number)
    return number * number


async def main():
    first, second = (RedisSettings.from_dsn(f"redis://{node}") for node in NODES[:2])
    worker = Worker([square], redis_settings=second, poll_delay=0.01, handle_signals=False)
    working, pool = asyncio.create_task(worker.async_run()), await create_pool(first)
    for number in rounds():
        job = await pool.enqueue_job("square", number)
        assert await job.result(timeout=30, poll_delay=0.01) == number * number
        assert done == list(range(number + 1)), done
    working.cancel()


asyncio.run(main())
