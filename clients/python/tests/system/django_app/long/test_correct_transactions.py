"""Correct programs that resemble a forgotten commit or a step's lost writes. None of them may fail an attempt."""

from contextlib import asynccontextmanager, closing, contextmanager, suppress

import psycopg
import pytest
from flows import DAY_MS, fail
from psycopg_pool import ConnectionPool

from phxqueue.postgres import aclaim, claim

sqlalchemy = pytest.importorskip("sqlalchemy")
orm = pytest.importorskip("sqlalchemy.orm")
BOOK = sqlalchemy.text("insert into project_entry (text) values ('booked')")
CONFLICT = sqlalchemy.text("do $$ begin raise serialization_failure; end $$")


@pytest.fixture
def sessions(admin):
    engine = sqlalchemy.create_engine("postgresql+psycopg://")
    yield orm.sessionmaker(engine)
    orm.close_all_sessions()
    engine.dispose()


def count_rows(admin):
    return admin.execute("select count(*) from project_entry").fetchone()[0]


def find_nothing_to_do(sessions, message):
    with sessions() as session:
        if claim(session, message) and session.scalar(sqlalchemy.text("select false")):
            session.execute(BOOK)
            session.commit()


def find_nothing_to_do_with_psycopg(_, message):
    with closing(psycopg.connect()) as tx:
        if claim(tx, message) and tx.execute("delete from project_entry").rowcount:
            tx.commit()


def catch_a_declined_payment(sessions, message):
    with sessions() as session, suppress(LookupError):
        assert claim(session, message)
        session.execute(BOOK)
        fail(LookupError("declined"))
        session.commit()


def undo_a_savepoint(sessions, message):
    with sessions() as session, session.begin_nested() as savepoint:
        assert claim(session, message)
        session.execute(BOOK)
        savepoint.rollback()


def retry_a_conflict(sessions, message):
    for statement in (CONFLICT, BOOK):
        with suppress(sqlalchemy.exc.OperationalError), sessions.begin() as session:
            assert claim(session, message)
            session.execute(statement)


def inject_a_scoped_session(sessions, message):
    @contextmanager
    def provide():
        session = orm.scoped_session(sessions)
        yield session
        session.commit()
        session.remove()

    with provide() as session:
        assert claim(session, message)
        session.execute(BOOK)


def borrow_from_a_pool(_, message):
    with ConnectionPool(min_size=1, open=True) as pool:
        for _ in range(2):
            with pool.connection() as tx:
                if claim(tx, message):
                    tx.execute(BOOK.text)


@pytest.mark.parametrize("in_step", [False, True])
@pytest.mark.parametrize(
    ("program", "rows"),
    [
        (find_nothing_to_do, 0),
        (find_nothing_to_do_with_psycopg, 0),
        (catch_a_declined_payment, 0),
        (undo_a_savepoint, 0),
        (retry_a_conflict, 1),
        (inject_a_scoped_session, 1),
        (borrow_from_a_pool, 1),
    ],
)
def test_a_handler_with_a_claim_succeeds(admin, sessions, flow, program, rows, in_step):
    def handle(message):
        message.step.run("book", lambda: program(sessions, message)) if in_step else program(sessions, message)

    assert (flow.run(handle, "blocking")["state"], flow.errors, count_rows(admin)) == ("settled", [], rows)


@pytest.mark.parametrize("has_work", [False, True])
def test_an_injected_async_session_needs_a_commit_only_for_work(admin, flow, has_work):
    from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine

    @asynccontextmanager
    async def provide():
        async with AsyncSession(create_async_engine("postgresql+psycopg://", poolclass=sqlalchemy.NullPool)) as session:
            yield session

    async def handle(message):
        async with provide() as session:
            if await aclaim(session, message) and has_work:
                await session.execute(BOOK)
                await session.commit()

    assert (flow.run(handle)["state"], flow.errors, count_rows(admin)) == ("settled", [], has_work)


def test_a_handler_without_work_may_acknowledge_inside_its_session(sessions, flow):
    def handle(message):
        with sessions() as session:
            assert claim(session, message)
            message.ack()

    assert (flow.run(handle, "blocking")["state"], flow.errors) == ("settled", [])


def test_a_message_without_work_does_not_fail_its_batch(admin, sessions, flow):
    def handle(messages):
        for message in messages:
            with sessions() as session:
                if claim(session, message) and message.body:
                    session.execute(BOOK)
                    session.commit()

    sent = [flow.queue.send(cents, retry={"max_attempts": 2}) for cents in (1, 0, 2)]
    with closing(flow.queue.work_batch(handle)):
        for flow.sent in sent:
            assert flow.settle()["state"] == "settled"
    assert count_rows(admin) == 2


def test_a_step_may_commit_its_claim_in_plain_sql(sessions, flow):
    def handle(message):
        def book():
            assert claim(session, message)
            session.execute(sqlalchemy.text("commit"))

        with sessions() as session:
            message.step.run("book", book)

    assert (flow.run(handle, "blocking")["state"], flow.errors) == ("settled", [])


def commit_after_the_step(session, step):
    step.run("book", lambda: session.execute(BOOK).rowcount)
    session.commit()


def commit_only_changes(session, step):
    if step.run("expire", lambda: session.execute(sqlalchemy.text("delete from project_entry")).rowcount):
        session.commit()


def read_through_a_temporary_table(session, step):
    step.run("count", lambda: session.execute(sqlalchemy.text("create temp table due as select 1")).rowcount)


def roll_back_a_trial(session, step):
    step.run("try", lambda: session.execute(BOOK).rowcount)
    session.rollback()


def commit_after_a_wait_that_is_over(session, step):
    step.run("book", lambda: session.execute(BOOK).rowcount)
    step.sleep("throttle", 0)
    session.commit()


def commit_through_the_driver(session, step):
    step.run("book", lambda: session.execute(BOOK).rowcount)
    session.connection().connection.commit()


@pytest.mark.parametrize(
    ("program", "rows"),
    [
        (commit_after_the_step, 1),
        (commit_only_changes, 0),
        (read_through_a_temporary_table, 0),
        (roll_back_a_trial, 0),
        (commit_after_a_wait_that_is_over, 1),
        (commit_through_the_driver, 1),
    ],
)
def test_a_workflow_with_a_session_around_a_step_continues(admin, sessions, flow, program, rows):
    def handle(message):
        with sessions() as session:
            program(session, message.step)
        message.step.sleep("pause", DAY_MS)

    assert (flow.run(handle, "blocking")["state"], flow.errors, count_rows(admin)) == ("delayed", [], rows)
    assert flow.skip()["state"] == "settled"
