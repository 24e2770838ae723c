"""Claims and sends with each library. Every message must be booked once, with one follow-up."""

import asyncio
import os
import signal
import subprocess
import sys
import threading
import uuid
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack
from datetime import datetime, timezone
from pathlib import Path

import psycopg
import pytest
from claim_libraries import LIBRARIES, book, transact
from django.db import connections
from flows import DAY_MS, done, fail
from support import TIMEOUT_S, until

import phxqueue
from phxqueue._workflows.sqlalchemy_watch import _log_once
from phxqueue.django._relay import running_relay
from phxqueue.postgres import aclaim, ainstall, claim, install, send
from phxqueue.postgres._statements import sqlstate_of

BODY = "it's \"?\" $1 %s %(row)s :row \\ \t'); -- é😀"
all_levels = pytest.mark.parametrize("level", ["READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"])


@pytest.fixture(params=LIBRARIES)
def library(request, admin, configure):
    if request.param.startswith("sqlalchemy"):
        request.getfixturevalue("further_packages")
    connections["default"].pool.resize(2, 3)
    yield request.param
    connections["default"].close_pool()
    connections["default"].pool.open(wait=True)


@pytest.fixture
def check_booked(admin, configure, client, queue):
    """Returns a function that relays the outbox, and compares the bookings and the follow-ups."""
    receipts = client.create_queue(f"{queue.name}.receipts")

    def check(count=1):
        assert admin.execute("select text from project_entry").fetchall() == [(BODY,)] * count
        unsent = (
            "select 1 from phxqueue.outbox union select 1 from phxqueue.sources where sent_through < numbered_through"
        )
        with running_relay(client):
            until(lambda: not admin.execute(unsent).fetchone() and len(list(receipts.peek())) >= count)
        assert [each.body for each in receipts.peek()] == [BODY] * count

    return check


def take(queue):
    [message] = until(lambda: queue.receive(wait_ms=1_000))
    return message


def deliver(queue, **options):
    queue.send(BODY, **options)
    return take(queue)


def book_with_once(url, queue, *step):
    program = Path(__file__).with_name("book_with_once.mjs")
    subprocess.run(["node", program, url, queue.name, *step], check=True, timeout=TIMEOUT_S)


@all_levels
def test_a_rollback_frees_the_claim_and_drops_the_follow_up(library, queue, check_booked, level):
    message = deliver(queue)
    with pytest.raises(LookupError):
        book(library, message, level, lambda: fail(LookupError()))
    message.nack()
    message = take(queue)
    assert [book(library, message, level) for _ in range(2)] == [True, False]
    check_booked()


def test_a_kill_between_the_commit_and_the_ack_repeats_nothing(library, queue, check_booked, start):
    queue.send(BODY)
    worker = start("claim_libraries.py", library, queue.name, PYTHONPATH=os.pathsep.join(sys.path))
    assert worker.wait(TIMEOUT_S) == -signal.SIGKILL
    message = take(queue)
    assert (message.attempt, book(library, message)) == (2, False)
    check_booked()


@all_levels
def test_one_of_three_concurrent_copies_is_booked(library, queue, check_booked, admin, level):
    headers = {"outbox-id": str(uuid.uuid4())}
    copies, codes = [deliver(queue, headers=headers) for _ in range(3)], []

    def until_both_others_wait():
        until(lambda: admin.execute("select count(*) from pg_locks where not granted").fetchone() == (2,))

    def attempt(message):
        try:
            return book(library, message, level, until_both_others_wait)
        except Exception as error:
            codes.append(sqlstate_of(error))
            return False

    with ThreadPoolExecutor(3) as threads:
        assert sorted(threads.map(attempt, copies)) == [False, False, True]
    assert codes == ([] if level == "READ COMMITTED" else ["40001"] * 2)
    assert not any(book(library, each, level) for each in copies)
    check_booked()


def test_serializable_claims_of_different_messages_do_not_conflict(library, queue, check_booked):
    messages, together = [deliver(queue) for _ in range(3)], threading.Barrier(3, timeout=TIMEOUT_S)
    with ThreadPoolExecutor(3) as threads:
        assert all(threads.map(lambda each: book(library, each, "SERIALIZABLE", together.wait), messages))
    check_booked(3)


def test_a_claim_finds_the_rows_of_once(library, queue, check_booked, url):
    queue.send(BODY)
    queue.send(BODY, headers={"outbox-id": str(uuid.uuid4())}, key=BODY, tenant="é")
    book_with_once(url, queue)
    assert [book(library, take(queue)) for _ in range(2)] == [False, False]
    check_booked(2)


def test_names_and_steps_have_claims_of_their_own(library, queue, check_booked):
    message = deliver(queue)
    for step in ("first", "second"):
        assert message.step.run(step, lambda: [book(library, message) for _ in range(2)]) == [True, False]
    assert [book(library, message, name=name) for name in (None, "first", BODY, BODY)] == [True, True, True, False]
    check_booked(5)


def test_keep_ms_sets_the_expiry(library, queue, admin):
    message = deliver(queue)
    assert transact(library, lambda tx: done(tx.claim(message, keep_ms=100 * 86_400_000)))
    days = "select round(extract(epoch from expires_at - now()) / 86400) from phxqueue.inbox where queue = %s"
    assert admin.execute(days, [queue.name]).fetchall() == [(100,)]


def test_autocommit_is_refused_before_the_claim(library, queue, check_booked):
    message = deliver(queue)
    with pytest.raises(phxqueue.PhxQueueError, match="autocommit"):
        book(library, message, "AUTOCOMMIT")
    assert book(library, message)
    check_booked()


@pytest.mark.parametrize("has_continued", [False, True])
def test_a_step_has_the_identity_that_it_has_in_node(admin, queue, url, has_continued):
    queue.send(BODY)
    if has_continued:
        with pytest.raises(phxqueue.Suspended):
            take(queue).step.continue_as_new()
    book_with_once(url, queue, BODY)
    message = take(queue)
    assert message.step.run(BODY, lambda: book("psycopg", message)) is False


def test_a_replayed_child_has_the_identity_that_it_has_in_node(client, queue, check_booked, url):
    parents, children = client.create_queue(f"{queue.name}.parents"), []
    parents.send("order")
    for is_replay in (False, True):
        parent = take(parents)
        parent.step.spawn("ship", queue, [{"body": BODY}])
        parent.ack()
        if not is_replay:
            book_with_once(url, queue)
            assert parents.group().replay(datetime(2020, 1, 1, tzinfo=timezone.utc)) == 1
        children.append(take(queue))
    assert children[0].id != children[1].id
    assert [book("psycopg", each) for each in children] == [False, False]
    check_booked()


def test_sqlalchemy_s_transactions_and_scoped_sessions_are_handles_but_engines_are_not(further_packages, admin, queue):
    from sqlalchemy import NullPool, create_engine, orm
    from sqlalchemy.ext.asyncio import async_scoped_session, async_sessionmaker, create_async_engine

    message, engine = deliver(queue), create_engine("postgresql+psycopg://", poolclass=NullPool)
    scoped = orm.scoped_session(orm.sessionmaker(engine))
    with scoped.begin() as tx:
        assert [claim(each, message) for each in (scoped, tx, scoped.connection().get_transaction())] == [1, 0, 0]
    with pytest.raises(phxqueue.PhxQueueError, match="not Engine"):
        claim(engine, message)
    with (
        create_engine("sqlite://", poolclass=NullPool).begin() as lite,
        pytest.raises(phxqueue.PhxQueueError, match="not sqlite"),
    ):
        claim(lite, message)

    async def claim_twice():
        sessions = async_sessionmaker(create_async_engine("postgresql+psycopg://", poolclass=NullPool))
        scoped = async_scoped_session(sessions, asyncio.current_task)
        async with scoped.begin() as tx:
            with pytest.raises(phxqueue.PhxQueueError, match="await aclaim"):
                claim(scoped, message)
            return [await aclaim(each, message, "async") for each in (scoped, tx)]

    assert asyncio.run(claim_twice()) == [True, False]


@pytest.mark.parametrize("driver", ["psycopg", "psycopg2", "asyncpg"])
def test_an_alembic_migration_installs_the_schema(further_packages, admin, queue, driver):
    from alembic import op
    from alembic.migration import MigrationContext
    from alembic.operations import Operations
    from sqlalchemy import NullPool, create_engine
    from sqlalchemy.ext.asyncio import create_async_engine

    database = f"alembic_{driver}"
    address = f"postgresql+{driver}:///{database}"
    admin.execute(f"create database {database}")

    def upgrade(connection):
        with Operations.context(MigrationContext.configure(connection)):
            install(op.get_bind())

    async def upgrade_async():
        async with create_async_engine(address, poolclass=NullPool).begin() as connection:
            await connection.run_sync(upgrade)
            await ainstall(connection)

    if driver == "asyncpg":
        asyncio.run(upgrade_async())
    else:
        with create_engine(address, poolclass=NullPool).begin() as connection:
            upgrade(connection)
    # A driver that took a percent sign for a parameter would have changed the functions.
    sources = "select prosrc from pg_proc where pronamespace = 'phxqueue'::regnamespace order by 1"
    with psycopg.connect(dbname=database) as tx:
        assert claim(tx, deliver(queue)) and send(tx, queue, 1)
        assert tx.execute(sources).fetchall() == admin.execute(sources).fetchall()


def test_a_commit_after_a_caught_error_fails(library, queue, check_booked):
    message = deliver(queue)

    async def work(tx):
        await done(tx.claim(message))
        with pytest.raises(Exception, match="not-null"):
            await done(tx.insert(None))

    with pytest.raises(phxqueue.PhxQueueError, match="rolled_back"):
        transact(library, work)
    assert book(library, message)
    check_booked()


@pytest.mark.parametrize("is_async", [False, True])
@pytest.mark.parametrize("block", ["begin", "begin_nested"])
def test_a_session_s_block_fails_after_a_caught_error_of_a_flush(further_packages, admin, queue, block, is_async):
    from sqlalchemy import Column, Integer, NullPool, create_engine, exc, orm
    from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine

    class WithoutText(orm.declarative_base()):
        __tablename__ = "project_entry"
        id = Column(Integer, primary_key=True)

    async def attempt(on_error):
        engine = (create_async_engine if is_async else create_engine)("postgresql+psycopg://", poolclass=NullPool)
        async with AsyncExitStack() as stack:
            enter = stack.enter_async_context if is_async else stack.enter_context
            session = await done(enter((AsyncSession if is_async else orm.Session)(engine)))
            await done(enter(getattr(session, block)()))
            assert await done((aclaim if is_async else claim)(session, message))
            session.add(WithoutText())
            try:
                await done(session.flush())
            except exc.IntegrityError as error:
                await done(on_error(session, error))

    message = deliver(queue)
    with pytest.raises(exc.PendingRollbackError):
        asyncio.run(attempt(lambda *_: None))
    with pytest.raises(exc.IntegrityError):
        asyncio.run(attempt(lambda _, error: fail(error)))
    asyncio.run(attempt(lambda session, _: session.rollback()))


@pytest.mark.parametrize("library", [each for each in LIBRARIES if "async" not in each], indirect=True)
def test_a_transaction_around_a_step_that_claims_is_refused(library, queue, check_booked):
    async def work(tx):
        message.step.run("book", lambda: tx.claim(message))

    message = deliver(queue)
    with pytest.raises(phxqueue.PhxQueueError, match="transaction inside the step"):
        transact(library, work)
    message.release()
    message = take(queue)
    message.step.run("book", lambda: book(library, message))
    check_booked()


def test_a_session_may_join_the_transaction_of_an_application_s_test(further_packages, admin, queue):
    from sqlalchemy import NullPool, create_engine, orm

    def work():
        with orm.Session(connection, join_transaction_mode="create_savepoint") as session, session.begin():
            return claim(session, message)

    message = deliver(queue)
    with create_engine("postgresql+psycopg://", poolclass=NullPool).connect() as connection:
        connection.exec_driver_sql("set local phxqueue.in_test = on")
        assert message.step.run("book", work)


@pytest.mark.parametrize("driver", ["psycopg", "asyncpg", "psycopg2"])
@pytest.mark.parametrize(
    ("work", "is_logged"),
    [(each, True) for each in ("add", "flush", "send", "savepoint", "add, commit", "query")]
    + [(each, False) for each in ("read", "undone savepoint", "flush in autocommit")],
)
def test_a_step_with_uncommitted_writes_is_logged_and_its_workflow_continues(
    further_packages, admin, flow, caplog, driver, work, is_logged
):
    from sqlalchemy import Column, Integer, NullPool, Text, create_engine, orm, text
    from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine

    class Entry(orm.declarative_base()):
        __tablename__ = "project_entry"
        id = Column(Integer, primary_key=True)
        text = Column(Text)

    def save(session):
        if work == "read":
            session.execute(text("select 1 from project_entry for update"))
        elif work == "send":
            send(session, "receipts", 1)
        elif work == "query":
            session.query(Entry).all()
        else:
            savepoint = session.begin_nested() if "savepoint" in work else None
            session.add(Entry(text="booked"))
            if "add" not in work:
                session.flush()
            if savepoint:
                (savepoint.commit if is_logged else savepoint.rollback)()

    async def handle(message):
        options = {"poolclass": NullPool, "isolation_level": "AUTOCOMMIT" if "auto" in work else "READ COMMITTED"}
        engine = (create_async_engine if is_async else create_engine)(f"postgresql+{driver}://", **options)
        session = (AsyncSession if is_async else orm.Session)(engine)
        if work == "query":
            session.add(Entry(text="outside"))
        try:
            await done(message.step.run("save", lambda: session.run_sync(save) if is_async else save(session)))
            await done(message.step.sleep("pause", DAY_MS))
        finally:
            if work.endswith(" commit"):
                await done(session.commit())
            await done(session.close())

    _log_once.cache_clear()
    is_async = driver != "psycopg2"
    found = flow.run(handle, "asyncio" if is_async else "blocking")
    assert found["state"] == "delayed"
    assert caplog.text.count('step "save" has returned with uncommitted writes') == is_logged
    if work.endswith(" commit"):
        until(lambda: admin.execute("select 1 from project_entry").fetchone())


@pytest.mark.parametrize("in_step", [False, True])
@pytest.mark.parametrize("commits", [False, True])
def test_a_claim_that_a_session_never_commits_is_logged(further_packages, admin, queue, caplog, in_step, commits):
    from sqlalchemy import NullPool, create_engine, orm

    def work():
        with orm.Session(create_engine("postgresql+psycopg://", poolclass=NullPool)) as session:
            assert claim(session, message)
            if commits:
                session.commit()

    message = deliver(queue)
    message.step.run("book", work) if in_step else work()
    message.ack()
    assert caplog.text.count(f"without committing the claim of message {message.id}") == (not commits)
