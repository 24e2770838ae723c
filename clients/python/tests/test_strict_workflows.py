"""What a strict worker knows to be wrong fails the attempt, even if the handler catches the error."""

import contextlib
import threading

import pytest
from flows import Flow, both_forms, done, entries, fail
from support import PATIENT

import phxqueue


@pytest.fixture
def strict_flow(flow):
    """It runs beside `flow`, which deletes its queue."""
    with phxqueue.connect(flow.url, strict=True, **PATIENT) as client:
        strict = Flow(flow.url, client, "strict")
        yield strict
        strict.close(timeout_ms=0)


def shop(ledger, after_failure):
    """The first attempt to ship fails."""
    outcomes = iter([lambda: fail(ConnectionResetError())])

    async def handler(message):
        try:
            await done(message.step.run("ship", next(outcomes, lambda: ledger.append("shipped"))))
        except ConnectionResetError:
            await after_failure(message, lambda: message.step.run("refund", lambda: ledger.append("refunded")))

    return handler


async def refund_and_wait(message, refund):
    await done(refund())
    await done(message.step.sleep("cool-off", 60_000))


async def catch_and_return(_, refund):
    with contextlib.suppress(phxqueue.PhxQueueError):
        await done(refund())


async def catch_and_ack(message, refund):
    await catch_and_return(message, refund)
    await done(message.ack())


async def catch_and_wait(message, refund):
    await catch_and_return(message, refund)
    await done(message.step.sleep("cool-off", 60_000))


@both_forms
@pytest.mark.parametrize("after_failure", [refund_and_wait, catch_and_return, catch_and_ack, catch_and_wait])
def test_a_step_after_a_temporary_failure_fails_the_attempt(strict_flow, form, after_failure):
    ledger = []
    found = strict_flow.run(shop(ledger, after_failure), form)
    assert (ledger, found["outcome"], entries(found)) == (["shipped"], "acknowledged", ["run ship"])
    [error] = strict_flow.errors
    assert (error.code, type(error.__cause__)) == ("invalid_argument", ConnectionResetError)
    assert """step "refund" cannot follow an unrecorded failure of step 'ship'""" in error.detail


def test_a_lenient_worker_beside_a_strict_one_goes_on_with_a_warning(flow, strict_flow, caplog):
    ledgers = [], []
    for each, ledger in zip((strict_flow, flow), ledgers, strict=True):
        each.run(shop(ledger, refund_and_wait))
    flow.skip()
    assert ledgers == (["shipped"], ["refunded", "shipped"])
    assert caplog.text.count("goes on after an unrecorded failure of step 'ship'") == 1


def test_a_strict_worker_goes_on_after_a_final_failure(strict_flow):
    ledger = []
    found = strict_flow.run(shop(ledger, catch_and_return), attempts=1)
    assert (ledger, found["outcome"], strict_flow.errors) == (["refunded"], "acknowledged", [])


@both_forms
@pytest.mark.parametrize("retry", [None, {"max_attempts": 3}])
@pytest.mark.parametrize("end", [lambda: None, lambda: fail(ValueError())], ids=["returns", "raises"])
def test_a_changed_value_of_a_step_makes_a_dead_letter(strict_flow, form, retry, end):
    calls = []

    async def handler(message):
        with contextlib.suppress(phxqueue.PhxQueueError):
            await done(message.step.run("count", lambda: calls.append(1) or {1: "a", "1": "b"}, retry=retry))
        end()

    found = strict_flow.run(handler, form)
    assert (found["state"], entries(found), calls) == ("dead", [], [1])
    assert [(type(each), "would lose an entry" in each.detail) for each in strict_flow.errors] == [
        (phxqueue.PhxQueueError, True)
    ]


@pytest.mark.parametrize(
    "invalid",
    [
        lambda step: step.run("charge", print, retries=3),
        lambda step: step.sleep("pause", "soon"),
        lambda step: step.run("book", print),
    ],
    ids=["unknown option", "invalid argument", "name used twice"],
)
def test_a_caught_invalid_call_makes_a_dead_letter_only_in_a_strict_worker(flow, strict_flow, invalid):
    def handler(message):
        message.step.run("book", lambda: None)
        for call in (invalid, lambda step: step.run("ship", lambda: None)):
            with contextlib.suppress(TypeError, phxqueue.PhxQueueError):
                call(message.step)

    found = strict_flow.run(handler, "blocking")
    assert (found["state"], entries(found)) == ("dead", ["run book"])
    assert flow.run(handler, "blocking")["outcome"] == "acknowledged"


def test_a_strict_handler_may_catch_a_signal_that_does_not_match_its_schema(strict_flow):
    def handler(message):
        with contextlib.suppress(phxqueue.PhxQueueError):
            message.step.wait_for("paid", schema=int)

    strict_flow.run(handler, "blocking")
    strict_flow.queue.signal(strict_flow.sent.id, "paid", "much")
    assert strict_flow.settle()["outcome"] == "acknowledged"


def test_a_follow_up_from_the_thread_of_a_step_makes_a_dead_letter(flow, strict_flow):
    def handler(message):
        def send():
            with contextlib.suppress(phxqueue.PhxQueueError):
                message.send_on_ack(message.queue, "receipt", delay_ms=60_000)

        def action():
            (thread := threading.Thread(target=send)).start()
            thread.join()

        message.step.run("book", action)

    found = strict_flow.run(handler, "blocking")
    assert (found["state"], strict_flow.queue.info()["sent"]) == ("dead", 1)
    assert "call send_on_ack outside of steps" in found["errors"][-1]["reason"]
    assert (flow.run(handler, "blocking")["outcome"], flow.queue.info()["sent"]) == ("acknowledged", 2)


def test_a_strict_worker_logs_once_how_to_turn_stable_keys_on(flow, strict_flow, caplog):
    def run_steps(queue):
        queue.send_batch([{"body": 1}, {"body": 2}])
        for _ in range(2):
            [message] = queue.receive(wait_ms=10_000)
            message.step.run("book", lambda: None)
            message.ack()

    run_steps(flow.queue)
    run_steps(strict_flow.queue)
    assert "stable_keys" not in caplog.text
    run_steps(strict_flow.client.queue(flow.queue.name))
    assert caplog.text.count("`phxqueue queue update flows --stable-keys`") == 1
