"""A message whose handler has not started loses no attempt, and does not start once it is aborted or cancelled."""

import asyncio
import threading

import pytest
from support import TIMEOUT_MS, TIMEOUT_S, run_async, status, until, until_state

from phxqueue import Codec, _session
from phxqueue._working import lease as _lease
from phxqueue._working import starts as _starts


@pytest.fixture(autouse=True)
def short_waits(monkeypatch):
    monkeypatch.setattr(_starts, "_CHECK_S", 0.01)
    monkeypatch.setattr(_lease, "_CONFIRMED_S", 0)
    monkeypatch.setattr(_lease, "_CONFIRMED_S_PER_MESSAGE", 0)


def test_a_blocked_event_loop_gives_its_message_back_and_receives_again_once_it_runs(url, queue, monkeypatch, caplog):
    monkeypatch.setattr(_starts, "_WAIT_S", 0.1)
    sent = queue.send(1, retry={"max_attempts": 1})

    async def work(receiver):
        worker = receiver.work(lambda message: message.attempt, timeout_ms=1_000)
        until(lambda: "the event loop is blocked" in caplog.text)
        [message] = queue.receive(wait_ms=60_000)
        assert message.attempt == 1
        until(lambda: worker._loop._handling.unsettled == 0)
        assert worker._loop._free_slots() == 0
        message.release()
        return await receiver.result(sent.id, timeout_ms=TIMEOUT_MS)

    assert run_async(url, queue, work) == 1


def test_the_time_limit_of_a_handler_counts_from_its_start(url, queue, monkeypatch):
    monkeypatch.setattr(_starts, "_WAIT_S", TIMEOUT_S)
    sent, clock = queue.send(1, retry={"max_attempts": 1}), _starts.now

    async def work(receiver):
        receiver.work(lambda message: message.attempt, timeout_ms=1_000)
        until_state(queue, sent, "in_flight")
        overdue = clock() + 1.1
        until(lambda: clock() > overdue)
        return await receiver.result(sent.id, timeout_ms=TIMEOUT_MS)

    assert run_async(url, queue, work) == 1


def test_a_message_that_is_aborted_while_the_event_loop_is_blocked_does_not_start(url, queue, monkeypatch):
    monkeypatch.setattr(_starts, "_WAIT_S", TIMEOUT_S)
    sent, started = queue.send(1), []

    async def work(receiver):
        worker = receiver.work(started.append)
        [held] = until(lambda: list(worker._loop._handling.running))
        queue.abort(sent.id)
        until(lambda: held.message.abort_reason)
        await asyncio.to_thread(until_state, queue, sent, "settled")

    run_async(url, queue, work)
    assert started == []
    assert status(queue, sent)["outcome"] == "aborted"


@pytest.mark.parametrize("end", ["abort", "cancel"])
@pytest.mark.parametrize("confirmed_s", [0, TIMEOUT_S])
def test_a_message_that_ends_behind_its_key_does_not_start(queue, end, confirmed_s, monkeypatch):
    # A client knows of its own calls, however briefly the message has waited.
    monkeypatch.setattr(_lease, "_CONFIRMED_S", confirmed_s)
    _, ended, last = queue.send_batch({"body": body, "key": "k"} for body in ("first", "ended", "last"))
    started = []

    def handle(message):
        started.append(message.body)
        if message.body == "first":
            getattr(queue, end)(ended.id)

    queue.work(handle, per_key=3, concurrency=3, on_error=lambda *_: None)
    queue.result(last.id, timeout_ms=TIMEOUT_MS)
    assert started == ["first", "last"]


@pytest.mark.parametrize("end", ["abort", "cancel"])
def test_a_message_that_ends_while_its_batch_fills_is_left_out(queue, end):
    ended, batches = queue.send("ended"), []

    def handle(messages):
        batches.append([message.body for message in messages])

    queue.work_batch(handle, size=2, wait_ms=TIMEOUT_MS, on_error=lambda *_: None)
    until_state(queue, ended, "in_flight")
    getattr(queue, end)(ended.id)
    queue.result(queue.send("kept").id, timeout_ms=TIMEOUT_MS)
    assert batches == [["kept"]]


def test_a_message_for_which_no_thread_can_start_loses_no_attempt(queue, monkeypatch):
    start, refusals = threading.Thread.start, []

    def refuse_twice(thread):
        if thread.name == "phxqueue-handler" and len(refusals) < 2:
            refusals.append(thread)
            raise RuntimeError("can't start new thread")
        start(thread)

    monkeypatch.setattr(threading.Thread, "start", refuse_twice)
    queue.work(lambda message: message.attempt)
    assert queue.result(queue.send(1).id, timeout_ms=TIMEOUT_MS) == 1
    assert len(refusals) == 2


def test_a_message_whose_lease_expires_while_its_batch_fills_loses_no_attempt(queue, monkeypatch):
    lease, delivered = _session.Session.lease, []

    async def receive_once(*args):
        leases = [] if delivered else await lease(*args)
        delivered.extend(leases)
        return leases

    async def stay_frozen(_):
        pass

    monkeypatch.setattr(_session.Session, "lease", receive_once)
    monkeypatch.setattr(_lease.Lease, "_tick", stay_frozen)
    sent = queue.send(1)
    worker = queue.work_batch(pytest.fail, size=2, wait_ms=TIMEOUT_MS, lease_ms=300, on_error=lambda *_: None)
    until(lambda: delivered and status(queue, sent)["state"] == "ready")
    worker.close()
    assert status(queue, sent)["attempts"] == 0


@pytest.mark.parametrize("method", ["work", "work_batch"])
def test_a_message_that_is_aborted_while_its_codec_runs_does_not_start(client, queue, method):
    sent, started = queue.send(1), []
    is_decoding, may_decode = threading.Event(), threading.Event()

    def decode(data):
        is_decoding.set()
        may_decode.wait(TIMEOUT_S)
        return data

    worker = getattr(client.queue(queue.name, codec=Codec(bytes, decode)), method)(started.append)
    assert is_decoding.wait(TIMEOUT_S)
    [held] = worker._loop._handling.running
    queue.abort(sent.id)
    until(lambda: held.message.abort_reason)
    may_decode.set()
    assert until_state(queue, sent, "settled")["outcome"] == "aborted"
    assert started == []
