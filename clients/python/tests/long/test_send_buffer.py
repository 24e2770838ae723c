"""The limit of the buffer for sends. Filling it takes hundreds of megabytes."""

import asyncio

import pytest
from support import run_async, stored

import phxqueue
from phxqueue import PhxQueueError


def test_unfinished_sends_fill_the_buffer_of_their_queue_only(url, client, queue, sends):
    large = "x" * 1_000_000

    async def overfill(queue):
        text = queue._client.queue(queue.name, codec=phxqueue.TEXT)
        filling = asyncio.create_task(text.send_batch([{"body": large}] * 270))
        await asyncio.sleep(0)
        with pytest.raises(PhxQueueError, match="buffer_full"):
            await queue.send(1)
        filling.cancel()
        await asyncio.wait([filling])
        sends.gate.set()
        await queue._client.queue(other.name).send(2)

    other = client.create_queue(f"{queue.name}-other")
    run_async(url, queue, overfill)
    assert stored(client, other) == ["2"]
