"""A message is not acknowledged if its writes are rolled back, and a handler that loses nothing keeps working."""

import asyncio
import contextlib

import pytest
from asgiref.sync import sync_to_async
from django.conf import settings
from django.db import connections, transaction
from flows import DAY_MS, fail
from project.models import Entry
from support import until

from phxqueue import PhxQueueError
from phxqueue.django import manage_connections

ENDINGS = {
    "failure": lambda message: message.attempt > 1 or fail(ConnectionError("busy")),
    "wait": lambda message: message.step.sleep("pause", DAY_MS),
    "backoff": lambda message: message.step.run("mail", lambda: 1 / 0, retry={"backoff_min_ms": DAY_MS}),
    "continuation": lambda message: message.step.carried or message.step.continue_as_new(1),
}
OPENINGS = {
    "atomic": lambda: transaction.atomic().__enter__(),
    "manual": lambda: transaction.set_autocommit(False),
    "sql": lambda: connections["default"].cursor().execute("begin"),
}


@pytest.fixture
def run(admin, flow, monkeypatch):
    """Runs a handler in a project without the app, which would refuse a step in a transaction at once."""
    monkeypatch.setattr(settings, "INSTALLED_APPS", ["project"])
    return lambda handler: flow.run(manage_connections(handler), "blocking")


def book():
    return Entry.objects.create(text="booked").id


@pytest.mark.parametrize("ending", ENDINGS)
def test_a_rollback_around_a_step_makes_a_dead_letter_that_a_redrive_mends(run, flow, ending):
    is_mended = False

    @transaction.atomic
    def handle(message):
        message.step.run("book", book)
        return is_mended or ENDINGS[ending](message)

    found = run(handle)
    assert (found["state"], Entry.objects.count()) == ("dead", 0)
    assert 'rolled_back: step "book"' in found["errors"][-1]["reason"]
    is_mended = True
    flow.queue.redrive_dead_letters(all=True, from_step="book")
    assert (flow.settle()["outcome"], Entry.objects.count()) == ("acknowledged", 1)


@pytest.mark.parametrize("ending", ENDINGS)
def test_steps_that_have_committed_or_left_no_writes_may_be_skipped(run, ending):
    def try_to_book():
        with contextlib.suppress(LookupError), transaction.atomic():
            fail(LookupError(book()))

    def handle(message):
        with transaction.atomic():
            message.step.run("book", book)
        with transaction.atomic():
            message.step.run("read", lambda: len(Entry.objects.select_for_update()))
            message.step.run("try", try_to_book)
            ENDINGS[ending](message)

    assert run(handle)["state"] != "dead"


def test_a_handler_may_give_its_message_back_before_its_commit(run):
    @transaction.atomic
    def handle(message):
        message.step.run("book", book)
        message.postpone(DAY_MS)

    assert run(handle)["state"] == "delayed"
    until(Entry.objects.count)


@pytest.mark.parametrize("opening", OPENINGS)
def test_a_handler_that_leaves_writes_open_is_retried(run, opening):
    def handle(message):
        if message.attempt == 1:
            OPENINGS[opening]()
        book()

    assert (run(handle)["attempts"], Entry.objects.count()) == (2, 1)


@pytest.mark.parametrize("opening", OPENINGS)
def test_an_open_transaction_without_writes_fails_nothing(run, opening):
    def handle(_):
        book()
        OPENINGS[opening]()
        return Entry.objects.count()

    assert run(handle)["result"] == "1"


def test_a_step_that_leaves_writes_open_makes_a_dead_letter(run):
    assert run(lambda message: message.step.run("book", lambda: OPENINGS["manual"]() or book()))["state"] == "dead"


def test_an_async_handler_that_leaves_writes_open_fails(admin):
    async def handle():
        await sync_to_async(lambda: OPENINGS["atomic"]() or book())()

    with pytest.raises(PhxQueueError, match="rolled_back"):
        asyncio.run(manage_connections(handle)())
