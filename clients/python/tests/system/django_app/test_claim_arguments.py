"""How a claim reads its arguments, and the mistakes that a strict client refuses."""

import asyncio
import functools
from contextlib import suppress

import psycopg
import pytest
from claim_handles import INSERT, entry_class
from django.db import IntegrityError, connection, transaction
from flows import DAY_MS, Flow, entries, fail
from psycopg_pool import ConnectionPool
from sqlalchemy import NullPool, create_engine, event, orm, text
from support import PATIENT, attempts_of, until

import phxqueue
import phxqueue.django
from phxqueue import PhxQueueError
from phxqueue.django.testing import run_handler
from phxqueue.postgres import aclaim, claim


@pytest.fixture
def engine(admin):
    admin.execute("delete from phxqueue.inbox")
    return create_engine("postgresql+psycopg://", poolclass=NullPool)


@pytest.fixture
def strict_flow(flow):
    with phxqueue.connect(flow.url, strict=True, **PATIENT) as client:
        flow.queue.delete()
        yield (strict := Flow(flow.url, client))
        strict.close(timeout_ms=0)


def booked(admin):
    return [text for (text,) in admin.execute("select text from project_entry order by 1")]


def test_an_older_form_passes_tx_just_to_work_that_requires_one_argument(admin, configure):
    got = []

    def supply(function):
        return functools.wraps(function)(lambda *args: function("supplied", *args))

    def handle(message):
        works = [lambda tx: got.append(tx), lambda tx="default": got.append(tx), lambda *args: got.append(args)]
        for number, work in enumerate([*works, supply(lambda tx: got.append(tx))]):
            claim(admin, message, str(number), work=work)
        phxqueue.django.claim(message, work=lambda tx: got.append(tx.alias))

    run_handler(handle, 1)
    assert got == [admin, "default", (), "supplied", "default"]


def test_wrong_arguments_claim_nothing(engine, admin, configure):
    def handle(message):
        pool = ConnectionPool(open=False)
        calls = {
            "needs work": lambda: claim(engine, message),
            "call claim instead": lambda: asyncio.run(aclaim(engine, message, work=id)),
            "must be a dictionary": lambda: claim(engine, message, work=id, transaction="serializable"),
            "'isolation' is not an option": lambda: claim(pool, message, work=id, transaction={"isolation": 1}),
            "needs a pool": lambda: claim(admin, message, work=int, transaction={}),
            "autocommit": lambda: claim(engine, message, work=id, transaction={"isolation_level": "AUTOCOMMIT"}),
        }
        for problem, call in calls.items():
            with pytest.raises(PhxQueueError, match=f"invalid_argument.*{problem}"):
                call()
        return claim(engine, message, work=id)

    assert run_handler(handle, 1).result is True


def test_a_lenient_client_warns_of_a_second_claim_of_a_name(engine, configure, caplog):
    def handle(message):
        with suppress(LookupError):
            claim(engine, message, work=lambda _: fail(LookupError()))
        return [claim(engine, message, name, work=id) for name in (None, "other", None)]

    assert run_handler(handle, 1).result == [True, True, False]
    assert caplog.text.count("give each claim its own name") == 1


def test_a_second_claim_that_returns_before_the_first_is_reported(engine, configure, caplog):
    def handle(message):
        sessions = orm.sessionmaker(engine)
        event.listen(sessions, "after_commit", lambda _: claim(engine, message, work=id))
        return claim(sessions, message, work=id)

    assert run_handler(handle, 1).result is True
    assert caplog.text.count("give each claim its own name") == 1


def test_a_claim_inside_its_own_work_is_reported_and_does_not_wait(engine, configure, caplog):
    def work(message):
        # Without the check, this limit would end the wait for the outer claim's row.
        inner = create_engine(engine.url, poolclass=NullPool, connect_args={"options": "-c lock_timeout=5s"})
        claim(inner, message, work=id)

    with pytest.raises(PhxQueueError, match="inside its own work"):
        run_handler(lambda message: claim(engine, message, work=lambda _: work(message)), 1)
    run_handler(lambda message: claim(engine, message, work=lambda tx: claim(tx, message, work=int)), 1)
    assert caplog.text.count("give each claim its own name") == 1


def test_a_claim_that_commits_makes_up_for_an_uncommitted_one(engine, strict_flow):
    def handle(message):
        with orm.Session(engine) as session:
            session.begin()
            claim(session, message, work=int)
        claim(engine, message, work=id)

    assert (strict_flow.run(handle, "blocking")["outcome"], strict_flow.errors) == ("acknowledged", [])


def test_a_lenient_handler_in_django_may_catch_a_deferred_constraint(admin, configure):
    def work():
        connection.cursor().execute("create temp table late (id int unique deferrable initially deferred)")
        connection.cursor().execute("insert into late values (1), (1)")

    def handle(message):
        with pytest.raises(IntegrityError):
            phxqueue.django.claim(message, work=work)

    assert run_handler(handle, 1).action == "ack"


def test_django_s_check_of_constraints_leaves_no_mark(admin, configure):
    def handle(message):
        with transaction.atomic():
            is_new = phxqueue.django.claim(message, work=connection.check_constraints)
            connection.check_constraints()
        return is_new

    assert [run_handler(handle, 1, id="checked").result for _ in range(2)] == [True, False]


def test_an_interrupted_claim_prevents_the_ack(engine, configure):
    def handle(message):
        with suppress(asyncio.CancelledError):
            claim(engine, message, work=lambda _: fail(asyncio.CancelledError()))

    with pytest.raises(PhxQueueError, match="rolled_back"):
        run_handler(handle, 1)


@pytest.mark.parametrize("has_work", [False, True])
def test_just_the_partly_committed_message_of_a_batch_becomes_a_dead_letter(engine, admin, queue, has_work):
    def work(tx):
        tx.execute(text("commit"))
        raise LookupError

    def handle(messages):
        for message in messages:
            with psycopg.connect() as tx, tx.transaction():
                claim(tx, message, **({"work": int} if has_work else {}))

    queue.update(backoff_min_ms=0, backoff_max_ms=0)
    queue.send("half")
    [message] = until(lambda: queue.receive(wait_ms=1_000))
    with pytest.raises(LookupError):
        claim(engine, message, work=work)
    message.release()
    whole = queue.send("whole")
    queue.work_batch(handle)
    [dead] = until(lambda: list(queue.dead_letters()))
    assert (dead.body, dead["attempts"], "partly_committed" in str(dead)) == ("half", 1, True)
    assert attempts_of(queue, [whole])[0] <= 2


@pytest.mark.parametrize("in_step", [False, True])
@pytest.mark.parametrize("commits", [False, True])
def test_a_strict_client_refuses_a_claim_that_its_session_never_commits(engine, admin, strict_flow, in_step, commits):
    def book(message):
        with orm.Session(engine) as session:
            session.begin()
            claim(session, message, work=lambda tx: tx.add(entry_class()(text="booked")))
            if commits or message.attempt > 1:
                session.commit()

    def handle(message):
        message.step.run("book", lambda: book(message)) if in_step else book(message)

    assert strict_flow.run(handle, "blocking")["outcome"] == "acknowledged"
    strict_flow.close()
    assert booked(admin) == ["booked"]
    assert ["has not committed" in str(error) for error in strict_flow.errors] == [True] * (not commits)


@pytest.mark.parametrize("is_caught", [False, True])
def test_a_strict_client_does_not_record_a_step_with_uncommitted_writes(engine, admin, strict_flow, is_caught):
    def handle(message):
        with orm.Session(engine) as session, suppress(PhxQueueError if is_caught else ()):
            message.step.run("book", lambda: session.execute(text(INSERT % "'lost'")).rowcount)
            message.step.sleep("pause", DAY_MS)

    found = strict_flow.run(handle, "blocking")
    strict_flow.close()
    assert (found["state"], entries(found), booked(admin)) == ("dead", [], [])
    assert "open and commit the transaction inside the step" in str(strict_flow.dead_letters[0])


def test_a_strict_client_refuses_a_step_inside_atomic_without_the_app(admin, strict_flow, monkeypatch):
    def handle(message):
        try:
            with transaction.atomic():
                message.step.run("book", int)
        finally:
            connection.close()

    monkeypatch.setattr("django.conf.settings.INSTALLED_APPS", [])
    found = strict_flow.run(handle, "blocking")
    strict_flow.close()
    assert (found["state"], entries(found)) == ("dead", [])
    assert "open the transaction inside the step" in str(strict_flow.dead_letters[0])
