"""Handlers that return an awaitable. Some awaitables are plain values, and others stand for work that has not run."""

import asyncio
import threading

import pytest
from awaitables import Query, Row
from support import TIMEOUT_MS, TIMEOUT_S, run_async

from phxqueue import PhxQueueError
from phxqueue._working.runners import block_on_call


@pytest.fixture
def loop():
    loop = asyncio.new_event_loop()
    yield loop
    loop.close()


async def do_nothing():
    pass


def outcome(queue, handler):
    sent = queue.send(1, retry={"max_attempts": 1})
    queue.work(handler)
    return queue.result(sent.id, timeout_ms=TIMEOUT_MS)


@pytest.mark.parametrize("make", [Row, Query])
def test_an_async_handler_may_return_a_row_that_awaits_to_itself(url, queue, make):
    sent = queue.send(1, retry={"max_attempts": 1})

    async def handle(_):
        return make(7)

    async def work(queue):
        queue.work(handle)
        return await queue.result(sent.id, timeout_ms=TIMEOUT_MS)

    assert run_async(url, queue, work) == {"id": 7}


def test_a_blocking_handler_may_return_a_row(queue):
    assert outcome(queue, lambda _: Row(7)) == {"id": 7}


def test_a_blocking_handler_may_return_a_finished_future(queue, loop):
    (future := loop.create_future()).set_result(7)
    assert outcome(queue, lambda _: future) == 7


def test_a_blocking_handler_fails_with_the_error_of_its_future(queue, loop):
    (future := loop.create_future()).set_exception(RuntimeError("declined"))
    with pytest.raises(PhxQueueError, match="RuntimeError: declined"):
        outcome(queue, lambda _: future)


def test_the_worker_waits_for_a_task_that_a_blocking_handler_has_started_in_another_thread(queue, loop):
    has_started = threading.Event()
    loop.call_soon(has_started.set)
    (thread := threading.Thread(target=loop.run_forever)).start()
    try:
        assert has_started.wait(TIMEOUT_S)
        assert outcome(queue, lambda _: loop.create_task(asyncio.sleep(0, 7))) == 7
    finally:
        loop.call_soon_threadsafe(loop.stop)
        thread.join()


@pytest.mark.parametrize(
    "make",
    [
        lambda _: Query(7),
        lambda _: do_nothing(),
        lambda loop: loop.create_future(),
    ],
)
def test_a_blocking_handler_fails_if_its_awaitable_needs_an_event_loop(queue, loop, make):
    with pytest.raises(PhxQueueError, match="would never run"):
        outcome(queue, lambda _: make(loop))


def test_a_blocking_function_does_not_start_the_query_that_it_refuses():
    sent = []

    class Update:
        def __await__(self):
            sent.append(self)
            yield

    with pytest.raises(TypeError, match="would never run"):
        block_on_call(Update)
    assert sent == []


def test_a_blocking_function_does_not_wait_for_the_event_loop_that_it_blocks():
    async def main():
        block_on_call(asyncio.Future)

    with pytest.raises(TypeError, match="would never run"):
        asyncio.run(main())
