"""Claims with `work`. long/test_claim_work_libraries.py runs the table with every library."""

from contextlib import suppress

import psycopg
import pytest
from claim_cases import WithCommitChecks, WithCommitInWork, WithStrictClient, WithWork
from claim_handles import INSERT
from django.db import transaction
from own_claim_cases import OwnTransaction, Pools
from support import attempts_of, until

import phxqueue.django
from phxqueue import PhxQueueError
from phxqueue.django.testing import run_handler
from phxqueue.postgres import claim


@pytest.mark.parametrize("library", ["django"])
class TestWithWork(WithWork):
    pass


@pytest.mark.parametrize("library", ["psycopg-async"])
class TestWithCommitChecks(WithCommitChecks):
    pass


@pytest.mark.parametrize("library", ["sqlalchemy-session"])
class TestWithCommitInWork(WithCommitInWork):
    pass


@pytest.mark.parametrize("library", ["sqlalchemy-session"])
class TestWithStrictClient(WithStrictClient):
    pass


@pytest.mark.parametrize("library", ["sqlalchemy-sessionmaker"])
class TestWithOwnTransaction(OwnTransaction):
    pass


@pytest.mark.parametrize("library", ["sqlalchemy-sessionmaker"])
class TestWithPools(Pools):
    pass


def booked(admin):
    return [text for (text,) in admin.execute("select text from project_entry order by 1")]


@pytest.mark.parametrize(("sql", "attempts"), [("select 1 / 0", [1, 2]), ("rollback", [2, 2])])
def test_a_batch_repeats_only_the_messages_that_have_lost_their_writes(admin, queue, sql, attempts):
    def book(tx, message):
        tx.execute(INSERT, [message.body])
        if (message.body, message.attempt) == ("b", 1):
            with suppress(psycopg.DataError):
                tx.execute(sql)

    def handle(messages):
        with psycopg.connect(autocommit=True) as tx, tx.transaction():
            for message in sorted(messages, key=lambda each: each.body):
                with suppress(PhxQueueError):
                    claim(tx, message, work=lambda message=message: book(tx, message))

    sent = [queue.send(body) for body in "ab"]
    queue.work_batch(handle)
    assert (attempts_of(queue, sent), booked(admin)) == (attempts, ["a", "b"])


def test_a_postponement_costs_the_rest_of_a_batch_no_attempt(admin, queue):
    postponed = []

    def handle(messages):
        if not postponed:
            postponed.append(messages[0])
            claim(admin, messages[0], work=lambda: messages[0].postpone(1))

    sent = [queue.send(body) for body in "ab"]
    queue.work_batch(handle)
    assert attempts_of(queue, sent) == [1, 1]


def test_the_hook_for_dead_letters_may_claim(admin, queue):
    answers = []

    def note(_, message):
        answers.append(claim(admin, message, "failure", work=lambda: admin.execute(INSERT, ["failed"])))

    queue.send(1)
    queue.work(lambda message: message.nack(dead=True), on_dead_letter=note)
    assert (until(lambda: answers), booked(admin)) == ([True], ["failed"])


def test_work_that_would_not_run_claims_nothing(admin, configure):
    async def book():
        pass

    def handle(message):
        for called in (None, book()):
            with pytest.raises(PhxQueueError, match="without calling it"):
                claim(admin, message, work=called)
        with pytest.raises(TypeError):
            claim(admin, message, work=book)
        return claim(admin, message, work=int)

    assert run_handler(handle, 1).result is True


def test_an_application_s_test_sees_a_failure_that_its_handler_catches(admin, configure):
    def handle(message):
        with suppress(PhxQueueError):
            phxqueue.django.claim(message, work=lambda: transaction.set_rollback(True))

    with pytest.raises(PhxQueueError, match="rolled_back"):
        run_handler(handle, 1)


def test_an_application_s_test_may_keep_an_implicit_transaction_open(admin, configure):
    def handle(message):
        return claim(tx, message, work=lambda: tx.execute(INSERT, ["booked"]))

    with psycopg.connect() as tx:
        tx.execute("set local phxqueue.in_test = on")
        assert (run_handler(handle, 1).result, booked(admin)) == (True, [])


def test_a_claim_that_begins_after_a_postponement_rolls_back(admin, queue):
    queue.send(1)
    [message] = until(lambda: queue.receive(wait_ms=1_000))
    message.postpone(60_000)
    with pytest.raises(PhxQueueError, match=r"suspended.*given back"):
        claim(admin, message, work=lambda: admin.execute(INSERT, ["early"]))
    assert booked(admin) == []


def test_a_claim_that_cannot_reach_the_database_prevents_the_ack(admin, configure):
    def handle(message):
        with suppress(Exception), psycopg.connect() as tx:
            admin.execute("select pg_terminate_backend(%s, 60000)", [tx.info.backend_pid])
            claim(tx, message, work=int)

    with pytest.raises(PhxQueueError, match="rolled_back"):
        run_handler(handle, 1)


def test_a_savepoint_may_roll_back_the_claim_of_a_nacked_message(admin, configure, queue):
    from project.models import Entry

    queue.send(1)
    [message] = until(lambda: queue.receive(wait_ms=1_000))
    with transaction.atomic():
        with transaction.atomic():
            assert phxqueue.django.claim(message)
            with pytest.raises(Exception, match="NUL"):
                Entry.objects.create(text="\0")
            message.nack()
        Entry.objects.create(text="next")
    assert booked(admin) == ["next"]
