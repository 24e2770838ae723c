"""Gives the handle of each library one interface. As a program, it dies inside the work of a claim."""

import asyncio
import functools
import os
import signal
import sys
from contextlib import AsyncExitStack, asynccontextmanager, contextmanager
from types import SimpleNamespace

import psycopg
from flows import _finish, done
from support import PATIENT, until

import phxqueue
from phxqueue import postgres

INSERT = "insert into project_entry (text) values (%s)"


def _handle(tx, is_async, **parts):
    claim = functools.partial(postgres.aclaim if is_async else postgres.claim, tx)
    return SimpleNamespace(tx=tx, raw_claim=claim, rollback=tx.rollback, close=tx.close, **parts)


async def _psycopg(is_async):
    tx = await done((psycopg.AsyncConnection if is_async else psycopg).connect())

    def rollback():
        raise psycopg.Rollback

    db = _handle(tx, is_async, sql=tx.execute, block=tx.transaction, savepoint=tx.transaction)
    db.insert = db.add = lambda text: tx.execute(INSERT, [text])
    db.rollback = rollback
    return db


async def _psycopg2(_):
    import psycopg2.extras

    tx = psycopg2.connect("", cursor_factory=psycopg2.extras.RealDictCursor)
    sql = tx.cursor().execute

    @contextmanager
    def savepoint():
        sql("savepoint own")
        try:
            yield
        except Exception:
            sql("rollback to own")
            raise

    db = _handle(tx, False, sql=sql, block=lambda: tx, savepoint=savepoint)
    db.insert = db.add = lambda text: sql(INSERT, [text])
    return db


@functools.cache
def entry_class():
    from sqlalchemy import Column, Integer, Text, orm

    class Entry(orm.declarative_base()):
        __tablename__ = "project_entry"
        id = Column(Integer, primary_key=True)
        text = Column(Text)

    return Entry


async def _sqlalchemy(driver, has_session, is_async):
    from sqlalchemy import NullPool, create_engine, insert, orm, text
    from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine

    engine = (create_async_engine if is_async else create_engine)(f"postgresql+{driver}://", poolclass=NullPool)
    tx = (AsyncSession if is_async else orm.Session)(engine) if has_session else await done(engine.connect())
    db = _handle(tx, is_async, sql=lambda sql: tx.execute(text(sql)), block=tx.begin, savepoint=tx.begin_nested)
    if has_session:
        db.add = lambda value: tx.add(entry_class()(text=value))
        db.insert = lambda value: db.add(value) or tx.flush()
    else:
        db.insert = db.add = lambda value: tx.execute(insert(entry_class()).values(text=value))
    return db


async def _django(_):
    from django.db import connection, transaction
    from project.models import Entry

    import phxqueue.django

    db = SimpleNamespace(raw_claim=phxqueue.django.claim, close=connection.close)
    db.block = db.savepoint = transaction.atomic
    db.sql = lambda sql: connection.cursor().execute(sql)
    db.insert = db.add = lambda text: Entry.objects.create(text=text if isinstance(text, str | None) else "\0")
    db.rollback = lambda: transaction.set_rollback(True)
    return db


HANDLES = {
    "django": _django,
    "psycopg-async": _psycopg,
    "psycopg": _psycopg,
    "psycopg2": _psycopg2,
    "sqlalchemy-connection": functools.partial(_sqlalchemy, "psycopg", False),
    "sqlalchemy-session": functools.partial(_sqlalchemy, "psycopg", True),
    "sqlalchemy-session-psycopg2": functools.partial(_sqlalchemy, "psycopg2", True),
    "sqlalchemy-async-connection": functools.partial(_sqlalchemy, "psycopg", False),
    "sqlalchemy-async-session-asyncpg": functools.partial(_sqlalchemy, "asyncpg", True),
}


@asynccontextmanager
async def inside(manager):
    """Enters a blocking or an async context manager."""
    async with AsyncExitStack() as stack:
        if hasattr(manager, "__aenter__"):
            await stack.enter_async_context(manager)
        else:
            stack.enter_context(manager)
        yield


@asynccontextmanager
async def open_handle(library):
    """Yields an idle handle, and closes it without a commit. Its `add` is an `insert` that an ORM may hold back."""
    is_async = "async" in library
    db = await HANDLES[library](is_async)
    db.adapt = lambda function: function if is_async else lambda: _finish(done(function()))
    db.claim = lambda message, work, name=None: done(db.raw_claim(message, name, work=db.adapt(work)))
    try:
        yield db
    finally:
        await done(db.close())


async def _die_in_work(open_db, library, message, statements):
    async def work():
        await done(db.insert("killed"))
        for sql in statements:
            await done(db.sql(sql))
        os.kill(os.getpid(), signal.SIGKILL)

    async with open_db(library) as db:
        await db.claim(message, work)


def die_in_work(open_db):
    """The program. Its further arguments are the statements that the work runs before it dies."""
    library, url, name, *statements = sys.argv[1:]
    if library == "django":
        import django

        django.setup()
    queue = phxqueue.connect(url, **PATIENT).queue(name)
    [message] = until(lambda: queue.receive(wait_ms=1_000, lease_ms=1_000))
    (asyncio.run if "async" in library else _finish)(_die_in_work(open_db, library, message, statements))


if __name__ == "__main__":
    die_in_work(open_handle)
