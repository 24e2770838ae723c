"""Opens a transaction with each library. As a program, it books one message and dies before the ack."""

import asyncio
import functools
import os
import signal
import sys
from collections import namedtuple
from contextlib import AsyncExitStack, closing

import psycopg
from flows import _finish, done
from psycopg.rows import dict_row
from support import PATIENT, until

import phxqueue
from phxqueue import postgres

Tx = namedtuple("Tx", "claim send insert")
INSERT = "insert into project_entry (text) values (%s)"


def _blocking(tx, insert):
    return Tx(functools.partial(postgres.claim, tx), functools.partial(postgres.send, tx), insert)


def _awaiting(tx, insert):
    return Tx(functools.partial(postgres.aclaim, tx), functools.partial(postgres.asend, tx), insert)


def _psycopg(work, level):
    # psycopg's own block leaves the connection open after a failed commit.
    with closing(psycopg.connect(autocommit=level == "AUTOCOMMIT", row_factory=dict_row)) as tx, tx:
        tx.isolation_level = getattr(psycopg.IsolationLevel, level.replace(" ", "_"), None)
        return _finish(work(_blocking(tx, lambda text: tx.execute(INSERT, [text]))))


async def _async_psycopg(work, level):
    async with AsyncExitStack() as stack, await psycopg.AsyncConnection.connect(autocommit=level == "AUTOCOMMIT") as tx:
        stack.push_async_callback(tx.close)
        await tx.set_isolation_level(getattr(psycopg.IsolationLevel, level.replace(" ", "_"), None))
        return await work(_awaiting(tx, lambda text: tx.execute(INSERT, [text])))


def _sqlalchemy(driver, has_session, work, level):
    from sqlalchemy import NullPool, create_engine, orm, text

    engine = create_engine(f"postgresql+{driver}://", isolation_level=level, poolclass=NullPool)
    with (orm.sessionmaker(engine) if has_session else engine).begin() as tx:
        return _finish(work(_blocking(tx, lambda value: tx.execute(text(INSERT % ":value"), {"value": value}))))


async def _async_sqlalchemy(driver, has_session, work, level):
    from sqlalchemy import NullPool, text
    from sqlalchemy.ext.asyncio import async_sessionmaker, create_async_engine

    engine = create_async_engine(f"postgresql+{driver}://", isolation_level=level, poolclass=NullPool)
    async with (async_sessionmaker(engine) if has_session else engine).begin() as tx:
        return await work(_awaiting(tx, lambda value: tx.execute(text(INSERT % ":value"), {"value": value})))


def _django(work, level):
    from django.db import connection, transaction

    import phxqueue.django

    tx = Tx(phxqueue.django.claim, phxqueue.django.send, lambda text: connection.cursor().execute(INSERT, [text]))
    try:
        if level == "AUTOCOMMIT":
            return _finish(work(tx))
        with transaction.atomic():
            connection.cursor().execute(f"set transaction isolation level {level}")
            return _finish(work(tx))
    finally:
        connection.close()


LIBRARIES = {
    "psycopg": _psycopg,
    "psycopg-async": _async_psycopg,
    "sqlalchemy-connection": functools.partial(_sqlalchemy, "psycopg", False),
    "sqlalchemy-session-psycopg2": functools.partial(_sqlalchemy, "psycopg2", True),
    "sqlalchemy-async-connection": functools.partial(_async_sqlalchemy, "psycopg", False),
    "sqlalchemy-async-session-asyncpg": functools.partial(_async_sqlalchemy, "asyncpg", True),
    "django": _django,
}


def transact(library, work, level="READ COMMITTED"):
    """Runs an async function in a transaction. With a blocking library, it never yields."""
    result = LIBRARIES[library](work, level)
    return asyncio.run(result) if asyncio.iscoroutine(result) else result


def book(library, message, level="READ COMMITTED", before_commit=lambda: None, name=None):
    """Books a message and sends its follow-up, unless that is done. Returns the claim's answer."""

    async def work(tx):
        if is_new := await done(tx.claim(message, name)):
            await done(tx.insert(message.body))
            await done(tx.send(f"{message.queue}.receipts", message.body, key=message.body))
            before_commit()
        return is_new

    return transact(library, work, level)


if __name__ == "__main__":
    queue = phxqueue.connect(os.environ["PHXQUEUE_URL"], **PATIENT).queue(sys.argv[2])
    assert book(sys.argv[1], *until(lambda: queue.receive(wait_ms=1_000, lease_ms=1_000)))
    os.kill(os.getpid(), signal.SIGKILL)
