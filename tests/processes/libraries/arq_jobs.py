"""arq: a worker does each job once, and its result arrives."""

import asyncio
import threading

from arq import Worker, create_pool
from arq.connections import RedisSettings
from rounds import NODES, rounds

done = []


async def square(_, number):
    done.append(number)
    return number * number


async def work(settings):
    await Worker([square], redis_settings=settings, poll_delay=0.05, handle_signals=False).async_run()


async def main():
    first, second = (RedisSettings.from_dsn(f"redis://{node}") for node in NODES[:2])
    # A thread of its own: `rounds` holds up this one between two rounds.
    threading.Thread(target=asyncio.run, args=[work(second)], daemon=True).start()
    pool = await create_pool(first)
    for number in rounds():
        job = await pool.enqueue_job("square", number)
        assert await job.result(timeout=30, poll_delay=0.01) == number * number
        assert done == list(range(number + 1)), done


asyncio.run(main())
