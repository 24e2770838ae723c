"""Handlers that catch an error of the database after their claim."""

from contextlib import nullcontext, suppress

import pytest
from django.db import DataError, IntegrityError, connection, transaction
from project.models import Entry
from support import TIMEOUT_MS

from phxqueue import PhxQueueError
from phxqueue.django import claim, manage_connections
from phxqueue.django.testing import run_handler


@pytest.mark.parametrize(("savepoint", "attempts"), [(transaction.atomic, 1), (nullcontext, 2)])
def test_a_caught_duplicate_does_not_lose_the_booking(admin, queue, savepoint, attempts):
    @manage_connections
    def book(message):
        with transaction.atomic():
            if claim(message):
                entry = Entry.objects.create(text="booked")
                if message.attempt == 1:
                    with suppress(IntegrityError), savepoint():
                        Entry.objects.create(id=entry.id, text="duplicate")
        return message.attempt

    sent = queue.send(1)
    queue.work(book)
    assert queue.result(sent.id, timeout_ms=TIMEOUT_MS) == attempts
    assert admin.execute("select text from project_entry").fetchall() == [("booked",)]


def divide_by_zero():
    connection.cursor().execute("select 1 / 0")


def test_a_caught_error_of_raw_sql_fails_only_the_block_of_the_claim(admin):
    @transaction.atomic
    def book(message):
        claim(message)
        transaction.on_commit(pytest.fail)
        with suppress(DataError):
            divide_by_zero()

    with pytest.raises(PhxQueueError, match="rolled_back"):
        run_handler(book, 1)
    with transaction.atomic(), suppress(DataError):
        divide_by_zero()


@pytest.mark.parametrize("give_up", [divide_by_zero, lambda: transaction.set_rollback(True)])
def test_a_handler_may_roll_back_on_purpose(admin, give_up):
    def decline(message):
        with suppress(DataError), transaction.atomic():
            claim(message)
            give_up()
        return Entry.objects.create(text="declined").text

    assert run_handler(decline, 1).result == "declined"
