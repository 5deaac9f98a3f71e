"""channels_redis: a message to a group reaches its channel once, from one node to another."""

import asyncio

from channels_redis.core import RedisChannelLayer
from rounds import NODES, rounds


async def main():
    sender, receiver = (RedisChannelLayer(hosts=[f"redis://{node}"]) for node in NODES[:2])
    channel = await receiver.new_channel()
    await receiver.group_add("room", channel)
    for number in rounds():
        await sender.group_send("room", {"type": "number", "number": number})
        message = await asyncio.wait_for(receiver.receive(channel), 30)
        assert message["number"] == number, message


asyncio.run(main())
