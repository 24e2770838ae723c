"""A lost lease is no failed step. The server still accepts a settlement here, as it does after its own outage."""

import asyncio
import contextlib
import threading

import pytest
from flows import both_forms, done, fail
from support import TIMEOUT_MS, TIMEOUT_S, until_state

from phxqueue import PhxQueueError
from phxqueue._transport.transport import Transport


@pytest.fixture
def losses(monkeypatch):
    """The routes whose next request finds the lease lost."""
    losses, request = set(), Transport.request

    async def losing(self, method, path, *args, **options):
        if (route := path.rpartition("/")[2]) in losses:
            losses.remove(route)
            raise PhxQueueError("lease_lost", "the lease has expired")
        return await request(self, method, path, *args, **options)

    monkeypatch.setattr(Transport, "request", losing)
    return losses


@both_forms
@pytest.mark.parametrize("route", ["steps", "suspend"])
def test_a_lost_lease_runs_finally_but_no_except_and_costs_no_attempt(flow, form, losses, route):
    losses.add(route)
    seen = []

    async def handler(message):
        try:
            await done(message.step.run("charge", int, retry={}))
            await done(message.step.sleep("cool-off", 0))
        except Exception:
            seen.append("declined")
        finally:
            seen.append("finally")
        return "shipped"

    found = flow.run(handler, form, attempts=1)
    flow.close()
    assert (found.get("result"), seen) == ('"shipped"', ["finally"] * 2)
    assert [error.code for error in flow.errors] == ["lease_lost"]


def test_an_action_that_fails_because_of_the_loss_runs_no_except(flow):
    keys = []

    def handler(message):
        def charge(context):
            keys.append(context.idempotency_key)
            if len(keys) == 1:
                message._session.io.post(message._lease._expire)
                context.signal.wait(TIMEOUT_S)
                fail(OSError("the request was interrupted"))
            return "charged"

        with contextlib.suppress(Exception):
            return message.step.run("charge", charge, retry={"max_attempts": 1})

    assert (flow.run(handler, "blocking").get("result"), keys) == ('"charged"', keys[:1] * 2)


@both_forms
def test_a_plain_step_releases_its_connection_and_the_return_acknowledges_nothing(flow, form, losses):
    losses.add("steps")
    connections = []

    async def handler(message):
        connections.append(message)
        try:
            return await done(message.step.run("charge", lambda: "charged"))
        except (PhxQueueError, asyncio.CancelledError):
            return "declined"
        finally:
            connections.remove(message)

    assert (flow.run(handler, form)["result"], connections) == ('"charged"', [])


def test_a_batch_that_returns_acknowledges_only_the_messages_whose_steps_are_recorded(queue, losses):
    losses.add("steps")
    sent = queue.send_batch({"body": body, "retry": {"max_attempts": 1}} for body in ("lost", "kept"))

    def handler(messages):
        for message in sorted(messages, key=lambda each: each.body != "lost"):
            with contextlib.suppress(PhxQueueError):
                message.step.run("charge", int)

    queue.work_batch(handler, size=2, wait_ms=TIMEOUT_MS, on_error=lambda *_: None)
    with pytest.raises(PhxQueueError, match="lease_lost"):
        queue.result(sent[0].id, timeout_ms=TIMEOUT_MS)
    assert until_state(queue, sent[1], "settled")["outcome"] == "acknowledged"


@pytest.mark.parametrize(
    ("code", "retry", "attempts", "is_caught"),
    [
        ("closed", {}, 1, False),
        ("closed", None, 2, True),
        ("handler_timeout", {}, 2, False),
        ("handler_timeout", {}, 1, True),
        ("handler_timeout", None, 2, True),
    ],
)
def test_a_step_with_retry_that_is_given_up_runs_no_except_if_a_run_follows(queue, code, retry, attempts, is_caught):
    began, ended, caught, errors = threading.Event(), threading.Event(), [], []

    def charge(context):
        began.set()
        return context.signal.wait(TIMEOUT_S)

    def handler(message):
        try:
            message.step.run("charge", charge, retry=retry)
        except PhxQueueError as error:
            caught.append(error.code)
        finally:
            ended.set()

    queue.send(1, retry={"max_attempts": attempts})
    timeout_ms = TIMEOUT_MS if code == "closed" else 1_000
    worker = queue.work(handler, timeout_ms=timeout_ms, on_error=lambda error, _: errors.append(error))
    assert began.wait(TIMEOUT_S)
    worker.close(timeout_ms=0 if code == "closed" else None)
    assert ended.wait(TIMEOUT_S)
    assert caught == ([code] if is_caught else [])
    assert {error.code for error in errors} <= {code}


@both_forms
@pytest.mark.parametrize("outlasts_lease", [False, True])
def test_an_outage_during_the_list_of_children_changes_no_result(flow, form, monkeypatch, outlasts_lease):
    runs, failures, request = [], [1, 2], Transport.request

    async def failing(self, method, path, *args, **options):
        if "/children?" in path and failures:
            if failures.pop() == 2 and outlasts_lease:
                runs[0]._lease._expire()
            raise PhxQueueError("unavailable", "no server answers", retryable=True)
        return await request(self, method, path, *args, **options)

    async def handler(message):
        runs.append(message)
        children = (await done(message.step.join("all"))).children()
        try:
            return list(children) if form == "blocking" else [child async for child in children]
        except (PhxQueueError, asyncio.CancelledError):
            return "refunded"

    monkeypatch.setattr(Transport, "request", failing)
    assert (flow.run(handler, form)["result"], len(runs)) == ("[]", 1 + outlasts_lease)
