"""Which steps a redrive repeats."""

import asyncio
import contextlib
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from flows import entries, fail
from support import TIMEOUT_S, status

from phxqueue import NonRetryableError


def kept_by_redrive(flow, handler, form="asyncio"):
    assert flow.run(handler, form)["state"] == "dead"
    flow.close()
    assert str(flow.dead_letters[0]) == "end"
    flow.queue.redrive_dead_letters(ids=[flow.sent.id], from_step="address")
    return entries(status(flow.queue, flow.sent))


@pytest.mark.parametrize("case", ["plain", "later run", "own retry", "caught failure"])
def test_keeps_a_step_that_began_beside_the_named_one(flow, case):
    errors = [OSError("busy")] if case in ("later run", "own retry") else []

    async def handler(message):
        step, has_label = message.step, asyncio.Event()

        async def charge():
            await has_label.wait()
            if errors:
                raise errors.pop()

        async def address():
            with contextlib.suppress(NonRetryableError):
                await step.run("address", lambda: fail(NonRetryableError("no")) if case == "caught failure" else 1)
            await step.run("label", lambda: 1)
            has_label.set()

        retry = {"backoff_min_ms": 0} if case == "own retry" else None
        await asyncio.gather(step.run("charge", charge, retry=retry), address())
        raise NonRetryableError("end")

    assert kept_by_redrive(flow, handler) == ["run charge"]


def test_keeps_a_step_of_another_thread(flow):
    def handler(message):
        has_begun, has_address = threading.Event(), threading.Event()
        with ThreadPoolExecutor() as threads:
            threads.submit(message.step.run, "charge", lambda: has_begun.set() or has_address.wait(TIMEOUT_S))
            has_begun.wait(TIMEOUT_S)
            message.step.run("address", lambda: 1)
            has_address.set()
        raise NonRetryableError("end")

    assert kept_by_redrive(flow, handler, "blocking") == ["run charge"]


@pytest.mark.parametrize("in_thread", [False, True])
def test_removes_all_steps_around_the_named_one(flow, in_thread):
    def handler(message):
        run = message.step.run

        def middle():
            with ThreadPoolExecutor() as threads:
                return threads.submit(run, "address", lambda: 1).result() if in_thread else run("address", lambda: 1)

        run("outer", lambda: run("middle", middle))
        raise NonRetryableError("end")

    assert kept_by_redrive(flow, handler, "blocking") == []
