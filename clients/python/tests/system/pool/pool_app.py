"""The handlers that the tests of the pool run. Each prints a line as it starts, and ends when its file exists."""

import asyncio
import multiprocessing
import os
import signal
import sqlite3
import subprocess
import sys
import time
from multiprocessing import shared_memory

import phxqueue

if os.path.exists("broken"):
    raise RuntimeError("the module is broken")

# A process that was forked after this import would share the connections of the module.
IMPORTING_PID = os.getpid()
client = phxqueue.connect_async(os.environ["PHXQUEUE_URL"], timeout_ms=None, failover_ms=None)
texts = client.queue(os.environ["QUEUE"], codec=phxqueue.TEXT)


def wait(message):
    os.write(1, f"{os.getpid()}\n".encode())
    for _ in range(12_000):
        if os.path.exists(message.body):
            return message.attempt
        time.sleep(0.05)
    raise TimeoutError


async def wait_async(message):
    return await asyncio.to_thread(wait, message)


async def block_loop(message):
    return wait(message)


def wait_with_child(message):
    """The child holds standard output open, so the output ends only when the child has."""
    subprocess.Popen([sys.executable, "-c", "import time; time.sleep(600)"])
    return wait(message)


def book(message):
    """Waits between a write and its commit. Like some frameworks, it also commits if an exception interrupts it."""
    database = sqlite3.connect("bookings")
    database.execute("create table if not exists bookings (side)")
    try:
        database.execute("insert into bookings values ('debit')")
        wait(message)
        database.execute("insert into bookings values ('credit')")
    finally:
        database.commit()
    return database.execute("select side from bookings").fetchall()


def use_processes(message):
    context = multiprocessing.get_context("fork")
    sleeper = context.Process(target=time.sleep, args=(600,))
    sleeper.start()
    sleeper.terminate()
    sleeper.join()
    with multiprocessing.get_context("spawn").Pool(1) as pool:
        return [os.getpid() == IMPORTING_PID, sleeper.exitcode, pool.apply(abs, (-3,))]


async def forward(messages):
    message = messages[0]
    message.send_on_ack(texts, "next", delay_ms=3_600_000)
    await message.ack([each.body for each in messages])


def decorated(message):
    """Like the wrapper of an ordinary decorator, this returns the coroutine of an async function."""

    async def handle():
        await message.progress(1)
        return message.attempt

    return handle()


async def interrupt(message):
    raise KeyboardInterrupt


def crash_with_shared_memory(message):
    os.write(1, f"{shared_memory.SharedMemory(create=True, size=16).name}\n".encode())
    os.kill(os.getpid(), signal.SIGKILL)
