"""Handlers that catch an error of the database after their claim."""

from contextlib import ExitStack, nullcontext, suppress

import psycopg
import pytest
from django.db import DataError, IntegrityError, connection, transaction
from django.test import TestCase
from project.models import Entry
from support import TIMEOUT_MS

from phxqueue import PhxQueueError, postgres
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


@pytest.mark.parametrize("around_claim", [nullcontext, transaction.atomic])
def test_a_caught_error_fails_an_inner_block_that_would_undo_the_claim(admin, around_claim):
    @transaction.atomic
    def book(message):
        with around_claim():
            claim(message)
        with suppress(IntegrityError):
            Entry.objects.create(text=None)

    with pytest.raises(PhxQueueError, match="rolled_back"):
        run_handler(transaction.atomic(book), 1)


def test_a_caught_error_fails_a_block_that_runs_while_another_error_is_handled(admin):
    def book(message):
        try:
            divide_by_zero()
        except DataError:
            with transaction.atomic(), suppress(IntegrityError):
                claim(message)
                Entry.objects.create(text=None)

    with pytest.raises(PhxQueueError, match="rolled_back"):
        run_handler(book, 1)


def test_a_block_of_psycopg_fails_only_if_a_caught_error_undoes_its_claim(admin):
    def book(message):
        with admin.transaction():
            assert postgres.claim(admin, message) and postgres.claim(admin, message, "second")
            with suppress(psycopg.DataError), admin.transaction() if message.body else nullcontext():
                admin.execute("select 1 / 0")

    with pytest.raises(PhxQueueError, match="rolled_back"):
        run_handler(book, False)
    assert run_handler(book, True).action == "ack"
    with admin.transaction(), suppress(psycopg.DataError):
        admin.execute("select 1 / 0")


@pytest.mark.parametrize("depth", [1, 2])
def test_only_a_handler_s_own_blocks_fail_in_a_test_case(admin, depth):
    @transaction.atomic
    def book(message):
        claim(message)
        with suppress(IntegrityError):
            Entry.objects.create(text=message.body)

    with ExitStack() as teardown:
        for _ in range(depth):
            teardown.callback(TestCase._rollback_atomics, TestCase._enter_atomics())
        run_handler(book, "booked")
        with pytest.raises(PhxQueueError, match="rolled_back"):
            run_handler(book, None)
        with pytest.raises(IntegrityError):
            Entry.objects.create(text=None)


def create_in_bulk(entry):
    # The error must occur in an atomic block. Django 6.1 opens one only for a mix of rows with and without ids.
    Entry.objects.bulk_create([entry, Entry(text="without an id")])


@pytest.mark.parametrize("outer", [nullcontext, transaction.atomic])
@pytest.mark.parametrize("write", [Entry.save, create_in_bulk])
def test_a_caught_error_that_never_reaches_the_database_fails_the_block(admin, outer, write):
    def book(message):
        with outer(), transaction.atomic():
            claim(message)
            # This request for a rollback covers only its own block.
            with transaction.atomic():
                transaction.set_rollback(True)
            with suppress(ValueError):
                write(Entry(id="no number"))

    with pytest.raises(PhxQueueError, match="rolled_back"):
        run_handler(book, 1)


def test_a_handler_may_roll_back_to_its_own_savepoint(admin):
    @transaction.atomic
    def book(message):
        claim(message)
        savepoint = connection.savepoint()
        Entry.objects.create(text="trial")
        transaction.savepoint_rollback(savepoint)
        Entry.objects.create(text="booked")

    run_handler(book, 1)
    assert admin.execute("select text from project_entry").fetchall() == [("booked",)]
