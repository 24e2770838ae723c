"""An application with start and stop hooks. A file named `fail-HOOK` makes that hook raise."""

import asyncio
import json
import os
import threading
import time
from pathlib import Path

import phxqueue

QUEUE = os.environ["QUEUE"]
client = phxqueue.connect(os.environ["PHXQUEUE_URL"])
handlers = phxqueue.Handlers(client)
loops = []


def note(name):
    with open("events", "a") as file:
        file.write(json.dumps({"event": "call", "name": name, "pid": os.getpid()}) + "\n")
    if Path(f"fail-{name}").exists():
        raise RuntimeError(f"{name} is broken")


@handlers.on_start
async def open_async():
    loops.append(asyncio.get_running_loop())
    if Path("thread").exists():
        threading.Thread(target=time.sleep, args=[600]).start()
    note("open_async")


@handlers.on_start
def open_plain():
    # This would fail inside a running loop.
    asyncio.run(asyncio.sleep(0))
    note("open_plain")


@handlers.on_stop
async def close_async():
    assert loops == [asyncio.get_running_loop()]
    note("close_async")
    if Path("hang").exists():
        await asyncio.sleep(600)


@handlers.on_stop
def close_plain():
    client.queue(f"{QUEUE}-patient").send("goodbye")
    note("close_plain")


@handlers.on(QUEUE)
def block(message):
    note("block")
    while not Path("gate").exists():
        asyncio.run_coroutine_threadsafe(asyncio.sleep(0.02), loops[0]).result()
    asyncio.run_coroutine_threadsafe(asyncio.sleep(0), loops[0]).result()
    note("unblock")


@handlers.on(f"{QUEUE}-async")
async def handle(message):
    assert loops == [asyncio.get_running_loop()]
    note("handle")
    if message.body == "exit":
        raise SystemExit(3)
    await asyncio.sleep(message.body)
    return os.getpid()
