"""A lost lease is no failed step. The server still accepts a settlement here, as it does after its own outage."""

import asyncio
import contextlib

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
