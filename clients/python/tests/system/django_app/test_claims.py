"""The rules of claims that are the same for every library. long/test_claim_libraries.py tries each library."""

import contextvars
import uuid
import weakref
from concurrent.futures import ThreadPoolExecutor

import psycopg
import pytest
from django.core.exceptions import ImproperlyConfigured
from django.db import transaction
from support import until, until_state

import phxqueue.django
from phxqueue import PhxQueueError
from phxqueue.django.testing import run_handler
from phxqueue.postgres import claim, install, send


@pytest.fixture
def message(queue):
    queue.send("é", headers={"outbox-id": str(uuid.uuid4())}, key='"\n\x7f😀')
    return until(lambda: queue.receive(wait_ms=1_000))[0]


def test_the_identity_is_the_same_without_the_field_of_the_server(queue, message):
    queue.send(1, headers={"outbox-id": "own"}, tenant="é")
    queue.send(2)
    message.step.spawn("child", queue, [{"body": 3}])
    for each in [message, *(until(lambda: queue.receive(wait_ms=1_000))[0] for _ in range(3))]:
        assert each._lease.json.pop("inbox_id") == each.inbox_id


def test_a_connection_in_autocommit_mode_claims_only_in_a_transaction(admin, message):
    with pytest.raises(PhxQueueError, match="autocommit"):
        claim(admin.cursor(), message)
    with admin.transaction() as tx:
        assert [claim(each, message) for each in (tx, admin, admin.cursor())] == [True, False, False]


def test_an_invalid_argument_leaves_the_transaction_usable(admin, message):
    with admin.transaction():
        for call in (
            lambda: claim(admin, message.id),
            lambda: claim(admin, message, "\0"),
            lambda: claim(admin, message, keep_ms=0),
            lambda: claim(None, message),
            lambda: send(admin, "no name", 1),
            lambda: send(admin, "orders", 1, priority=10),
        ):
            with pytest.raises(PhxQueueError, match="invalid_argument"):
                call()
        assert claim(admin, message)


def test_a_missing_schema_is_explained_and_can_be_installed(admin, message):
    with admin.transaction(force_rollback=True):
        admin.execute("drop schema phxqueue cascade")
        with pytest.raises(PhxQueueError, match=r"postgres\.install"), admin.transaction():
            claim(admin, message)
        install(admin)
        assert claim(admin, message)


@pytest.mark.parametrize("go_on", [lambda each: each.send_on_ack(each.queue, 1), lambda each: each.step.run("a", int)])
def test_what_a_second_delivery_would_skip_makes_a_dead_letter(admin, queue, go_on):
    def handle(message):
        with admin.transaction():
            if not claim(admin, message):
                return
        go_on(message)

    queue.work(handle)
    assert until_state(queue, queue.send(1), "dead")["attempts"] == 1


def test_a_step_cannot_follow_a_claim_of_the_step_around_it(admin, message):
    def book():
        message.step.run("price", int)
        with admin.transaction():
            assert claim(admin, message)
            message.step.run("write", int)

    with pytest.raises(PhxQueueError, match='"write" cannot follow a claim'):
        message.step.run("book", book)


def test_a_step_is_not_recorded_before_its_claim_commits(admin, message):
    with pytest.raises(PhxQueueError, match="transaction inside the step"), admin.transaction():
        message.step.run("book", lambda: claim(admin, message))


def test_an_application_s_test_may_wrap_its_steps_in_one_transaction(admin, message):
    with admin.transaction(force_rollback=True):
        admin.execute("set local phxqueue.in_test = on")
        assert message.step.run("wrapped", admin.transaction()(lambda: claim(admin, message)))


def test_a_step_may_leave_the_transaction_of_a_repeated_claim_open(admin, message):
    def book():
        with admin.transaction():
            claim(admin, message)
        return claim(tx, message)

    with psycopg.connect() as tx:
        assert message.step.run("book", book) is False


@pytest.mark.filterwarnings("ignore::ResourceWarning")
def test_a_dropped_connection_gives_up_its_claim(admin, message):
    def book():
        tx = psycopg.connect()
        dropped = weakref.ref(tx)
        claim(tx, message)
        del tx
        assert dropped() is None
        with admin.transaction():
            return claim(admin, message)

    assert message.step.run("book", book)


def test_a_follow_up_may_come_after_the_claim_of_a_step(admin, queue, message):
    assert message.step.run("book", admin.transaction()(lambda: claim(admin, message)))
    message.send_on_ack(queue, 1)


def test_a_thread_of_a_step_needs_its_context_or_a_name(admin, message):
    def action():
        with admin.transaction(), ThreadPoolExecutor(1) as thread:
            assert "for which step" in str(thread.submit(claim, admin, message).exception())
            assert thread.submit(claim, admin, message, "named").result()
            assert thread.submit(contextvars.copy_context().run, claim, admin, message).result()
            return claim(admin, message)

    assert message.step.run("book", action) is False
    assert message.step.run("next", lambda: 1) == 1


def test_a_copy_that_the_handler_sends_to_its_own_queue_is_a_new_message(admin, queue, message):
    with admin.transaction():
        assert claim(admin, message)
        queue.send(message.body, headers=message.headers, key=message.key)
        message.ack()
        assert claim(admin, *until(lambda: queue.receive(wait_ms=1_000)))


def test_a_test_case_delivers_a_message_twice_and_does_not_hide_a_missing_transaction(admin, configure):
    test_case, handler = transaction.atomic(), transaction.atomic(phxqueue.django.claim)
    test_case._from_testcase = True
    with test_case:
        assert [run_handler(handler, 1, id=id).result for id in ("a", "a", None)] == [True, False, True]
        with pytest.raises(PhxQueueError, match=r"transaction\.atomic"):
            run_handler(phxqueue.django.claim, 1)


@pytest.mark.parametrize(("keys", "problem"), [({"DATABASE": "lite"}, "is SQLite"), ({"OUTBOX": False}, "the outbox")])
def test_django_needs_postgresql_and_the_outbox(configure, message, keys, problem):
    configure(**keys)
    with pytest.raises(ImproperlyConfigured, match=problem):
        phxqueue.django.claim(message)


def test_a_follow_up_that_a_replay_sends_again_is_claimed_once(admin, client, queue):
    queue.update(stable_keys=True)
    target, claims = client.create_queue(f"{queue.name}-target", stable_keys=True), []
    queue.send("order")
    for _ in range(2):
        [order] = until(lambda: queue.receive(wait_ms=1_000))
        order.send_on_ack(target, "booking")
        order.ack()
        [booking] = until(lambda: target.receive(wait_ms=1_000))
        claims.append(claim(admin, booking, work=int))
        queue.group().replay(since="2000-01-01T00:00:00Z")
    assert claims == [True, False]


def test_the_claim_of_a_step_counts_the_continuations_only_in_its_version(admin, queue):
    def handle(message):
        if message.step.carried is None:
            message.step.continue_as_new("again")
        message.step.run("book", lambda: claim(admin, message, work=int))
        return [message.inbox_id, claim(admin, message, work=int)]

    queue.update(stable_keys=True)
    sent = queue.send("order")
    queue.work(handle)
    assert queue.result(sent.id) == [f"{sent.id}~1", True]
    rows = [row for (row,) in admin.execute("select to_json(inbox)::text from phxqueue.inbox") if sent.id in row]
    assert sorted("~1" in row for row in rows) == [False, True]
