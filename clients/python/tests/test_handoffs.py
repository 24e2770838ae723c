"""How calls and outcomes pass between threads."""

import asyncio
import threading

from support import TIMEOUT_S

from phxqueue._calls import Wakeups
from phxqueue._io import Mailbox
from phxqueue._sending.sender import SendCall


def test_a_reply_wakes_the_last_thread_although_all_others_have_stopped_waiting():
    async def main():
        wakeups = Wakeups()
        for _ in range(20):
            (lock := threading.Lock()).acquire()
            wakeups.locks.append(lock)
        wakeups.begin()
        assert await asyncio.to_thread(lock.acquire, timeout=TIMEOUT_S)

    asyncio.run(main())


def test_a_posted_call_that_fails_is_reported_and_holds_up_no_later_one():
    async def main():
        loop, errors, done = asyncio.get_running_loop(), [], asyncio.Event()
        loop.set_exception_handler(lambda _, context: errors.append(type(context["exception"])))
        mailbox = Mailbox(loop)
        mailbox.post(int, "no number")
        mailbox.post(done.set)
        await asyncio.wait_for(done.wait(), TIMEOUT_S)
        assert errors == [ValueError]

    asyncio.run(main())


def test_an_empty_batch_keeps_its_result_if_a_closed_client_refuses_it_before_the_caller_looks(client):
    session, is_delivered = client._session, threading.Event()
    client.close()
    future = session.send("/unused", SendCall([], is_batch=True))
    session.io.post(is_delivered.set)
    assert is_delivered.wait(TIMEOUT_S)
    assert future.result() == []
