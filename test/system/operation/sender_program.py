"""Sends each input line [number, body] at once, and prints [number, error code, whether the outcome is unknown]."""

import asyncio
import json
import sys

import phxqueue

LINE_BYTES_MAX = 2**20


async def send(queue, number, body):
    try:
        await queue.send(body)
        reply = [number, None, False]
    except phxqueue.PhxQueueError as error:
        reply = [number, error.code, error.outcome_unknown]
    except Exception as error:
        reply = [number, repr(error), False]
    print(json.dumps(reply), flush=True)


async def main(urls, name, timeout_ms):
    lines = asyncio.StreamReader(limit=LINE_BYTES_MAX)
    await asyncio.get_running_loop().connect_read_pipe(lambda: asyncio.StreamReaderProtocol(lines), sys.stdin)
    async with phxqueue.connect_async(urls.split(","), timeout_ms=int(timeout_ms)) as client:
        queue = await client.create_queue(name)
        print("connected", flush=True)
        tasks = [asyncio.create_task(send(queue, *json.loads(line))) async for line in lines]
        await asyncio.gather(*tasks)


asyncio.run(main(*sys.argv[1:]))
