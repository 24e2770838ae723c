"""Counts the objects that each message leaves in reference cycles. It is a program, and a handler for a pool."""

import asyncio
import contextlib
import gc
import json
import sys

import phxqueue

COUNT = 50
# Workers and clients are cycles themselves. A timer may outlast one, which would then count in a later case.
KEPT = []
gc.disable()


def handle(message):
    if message.body == "fail":
        raise phxqueue.NonRetryableError("declined")
    return gc.collect() if message.body == "collect" else None


async def handle_async(message):
    return handle(message)


async def done(result):
    return await result if asyncio.iscoroutine(result) else result


async def measure(client, name):
    """Yields the objects per message for each case. The client has either form."""
    queue, missing = client.queue(name), client.queue(f"{name}-missing")
    handler = handle_async if isinstance(client, phxqueue.AsyncClient) else handle

    async def work(text, **options):
        messages = [{"body": text, "key": str(at // 2)} for at in range(COUNT)]
        await done(client.queue(name, codec=phxqueue.TEXT).send_batch(messages))
        worker = queue.work(handler, concurrency=10, on_error=lambda *_: None, **options)
        await done(queue.result((await done(queue.send(1, priority=0))).id, timeout_ms=120_000))
        await done(worker.close())
        KEPT.append(worker)

    async def send_and_receive():
        for _ in range(COUNT):
            await done(queue.send(1))
        for message in await done(queue.receive(COUNT)):
            await done(message.ack())

    async def fail_to_send():
        for _ in range(COUNT):
            with contextlib.suppress(phxqueue.PhxQueueError):
                await done(missing.send(1))

    for case, running in {
        "acks": work("1"),
        "prefetch and per_key": work("1", prefetch=10, per_key=2),
        "failures": work('"fail"'),
        "invalid bodies": work("{"),
        "sends and receives": send_and_receive(),
        "failed sends": fail_to_send(),
    }.items():
        gc.collect()
        await running
        yield case, gc.collect() / COUNT


async def main(url, name):
    counts = {}
    for kind in (phxqueue.Client, phxqueue.AsyncClient):
        client = kind(url, timeout_ms=120_000, failover_ms=120_000)
        counts |= {f"{kind.__name__}: {case}": count async for case, count in measure(client, name)}
        await done(client.close())
        KEPT.append(client)
    print(json.dumps(counts))


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
