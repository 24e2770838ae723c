"""Errors of applications that behave unlike Python's own."""

import asyncio
import contextvars
import dataclasses
import os
import threading

import pytest
from support import TIMEOUT_MS, TIMEOUT_S, run_async, until_state

from phxqueue import NonRetryableError, PhxQueueError
from phxqueue._pool.process import _Enclosure
from phxqueue._working.runners import ThreadRunner
from phxqueue.django import _connections


class ApiError(NonRetryableError):
    def __getattr__(self, name):
        return {}[name]


class Errors(NonRetryableError):
    def __len__(self):
        return 0


@dataclasses.dataclass(frozen=True)
class Declined(NonRetryableError):
    why: str


@pytest.mark.parametrize("kind", [ApiError, Errors, Declined])
@pytest.mark.parametrize("place", ["thread", "task", "step"])
def test_the_error_reaches_on_error_and_names_its_dead_letter(url, queue, kind, place):
    sent, errors = queue.send(1), []

    def fail(*_):
        raise kind("stolen card")

    def on_error(error, _):
        errors.append(type(error))

    async def work(queue):
        worker = queue.work(fail, on_error=on_error)
        with pytest.raises(PhxQueueError, match="message_failed"):
            await queue.result(sent.id, timeout_ms=TIMEOUT_MS)
        await worker.close()

    if place == "task":
        run_async(url, queue, work)
    else:
        in_step = lambda message: message.step.run("charge", fail, timeout_ms=TIMEOUT_MS)  # noqa: E731
        worker = queue.work(fail if place == "thread" else in_step, on_error=on_error)
        until_state(queue, sent, "dead")
        worker.close()
    found = until_state(queue, sent, "dead")
    assert (found["attempts"], errors) == (1, [kind])
    assert f"{kind.__name__}: stolen card" in found["reason"]


def test_a_frozen_error_passes_the_context_managers_of_the_pool_and_of_django(monkeypatch):
    calls = []
    monkeypatch.setattr(_connections, "_connections_of_caller", list)
    monkeypatch.setattr(_connections, "_release", lambda release, _: calls.append(release))

    async def fail():
        async with _Enclosure(os.getpid(), _connections.around_async()):
            raise Declined("stolen card")

    with pytest.raises(Declined), _Enclosure(os.getpid(), _connections.around()):
        raise Declined("stolen card")
    with pytest.raises(Declined):
        asyncio.run(fail())
    assert len(calls) == 3


def test_a_thread_takes_the_next_call_after_a_failure_at_the_end_of_one():
    runner, ends = ThreadRunner(lambda: None), threading.Semaphore(0)

    def done(*_):
        ends.release()
        raise KeyError

    for _ in range(2):
        runner.start(int, done, contextvars.Context())
        assert ends.acquire(timeout=TIMEOUT_S)
    runner.close()
