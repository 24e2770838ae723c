"""Runs a statement on a handle of psycopg, asyncpg or SQLAlchemy. It knows their classes by name, and imports none."""

import contextlib
import functools
import importlib
from collections.abc import Awaitable, Callable, Generator
from typing import Any, Protocol

from .._errors import PhxQueueError, argument_error
from ._legacy.commits import expect_commit, watch_psycopg, watch_session, watch_sqlalchemy
from ._statements import MISSING_CODES, Statement, sqlstate_of


class _Commits(Protocol):
    def commit(self) -> None: ...


class _HasConnection(Protocol):
    @property
    def connection(self) -> _Commits: ...


class _AsyncCommits(Protocol):
    def commit(self) -> Awaitable[None]: ...


class _HasAsyncConnection(Protocol):
    @property
    def connection(self) -> _AsyncCommits: ...


class _AsyncpgConnection(Protocol):
    def is_in_transaction(self) -> bool: ...


Transaction = _Commits | _HasConnection
"""A connection, cursor or transaction of psycopg, or a connection, session or transaction of SQLAlchemy."""
AsyncTransaction = _AsyncCommits | _HasAsyncConnection | _AsyncpgConnection
"""The asyncio form of a `Transaction`, or a connection of asyncpg."""

ASYNCPG_CONNECTIONS = ("asyncpg.Connection", "asyncpg.PoolConnectionProxy")
_ASYNC_OWNERS = ("sqlalchemy.AsyncSession", "sqlalchemy.AsyncConnection", "psycopg.AsyncConnection")

# libpq's state of a connection without a transaction.
IDLE = 0


def fetch(tx: Any, statement: Statement) -> Any:
    """Runs a statement, and returns its first row or None."""
    tx = find_owner(tx, is_async=False)
    with _explaining_missing_schema(statement):
        if is_a(tx, "sqlalchemy.Session"):
            return _fetch_in_session(tx, statement)
        if is_a(tx, "sqlalchemy.Connection"):
            return _fetch_in_sqlalchemy(tx, statement)
        _check_transaction(tx, statement.needs_transaction)
        with tx.cursor(row_factory=_tuples) if is_a(tx, "psycopg.Connection") else tx.cursor() as cursor:
            cursor.execute(statement.text, statement.values)
            row = cursor.fetchone() if statement.is_select else None
        # A connection of psycopg2 may have a cursor factory.
        row = tuple(row.values()) if isinstance(row, dict) else row
        if statement.needs_transaction:
            _note_claim(statement, row, watch_psycopg(tx, statement, _must_commit(row)))
        return row


async def afetch(tx: Any, statement: Statement) -> Any:
    """Like `fetch`, for asyncio."""
    tx = find_owner(tx, is_async=True)
    with _explaining_missing_schema(statement):
        if is_a(tx, "sqlalchemy.AsyncSession"):
            return await tx.run_sync(_fetch_in_session, statement)
        if is_a(tx, "sqlalchemy.AsyncConnection"):
            return await tx.run_sync(_fetch_in_sqlalchemy, statement)
        if is_a(tx, *ASYNCPG_CONNECTIONS):
            return await _fetch_in_asyncpg(tx, statement)
        _check_transaction(tx, statement.needs_transaction)
        async with tx.cursor(row_factory=_tuples) as cursor:
            await cursor.execute(statement.text, statement.values)
            row = await cursor.fetchone() if statement.is_select else None
        if statement.needs_transaction:
            _note_claim(statement, row, watch_psycopg(tx, statement, _must_commit(row)))
        return row


async def _fetch_in_asyncpg(connection: Any, statement: Statement) -> Any:
    if statement.values is None and not statement.is_select:
        # Just this method takes several statements.
        await connection.execute(statement.text)
        return None
    values = {name: value for name, value in (statement.values or {}).items() if f"%({name})s" in statement.text}
    text = statement.text % {name: f"${number}" for number, name in enumerate(values, 1)}
    return await connection.fetchrow(text, *values.values())


def _fetch_in_session(session: Any, statement: Statement) -> Any:
    row = _fetch_in_sqlalchemy(session.connection(), statement)
    if statement.needs_transaction:
        watch_session(session)
    return row


def check_sqlalchemy(connection: Any, *, needs_transaction: bool) -> None:
    """Refuses a connection of SQLAlchemy to another database, or one that cannot open a necessary transaction."""
    if connection.dialect.name != "postgresql":
        raise argument_error(f"phxqueue.postgres needs PostgreSQL, not {connection.dialect.name}")
    # In the mode AUTOCOMMIT, SQLAlchemy's `begin` opens no transaction, which only the driver shows.
    _check_transaction(connection.connection.dbapi_connection, needs_transaction)


def _fetch_in_sqlalchemy(connection: Any, statement: Statement) -> Any:
    check_sqlalchemy(connection, needs_transaction=statement.needs_transaction)
    sqlalchemy = importlib.import_module("sqlalchemy")
    if statement.values is None:
        result = connection.exec_driver_sql(statement.text, execution_options={"no_parameters": True})
    else:
        text = statement.text % {name: f":{name}" for name in statement.values}
        result = connection.execute(sqlalchemy.text(text), statement.values)
    row = result.first() if statement.is_select else None
    if statement.needs_transaction:
        _note_claim(statement, row, watch_sqlalchemy(connection))
        expect_commit(connection, statement, _must_commit(row))
    return row


def _must_commit(row: Any) -> bool:
    """A repeated claim has no row, and no writes to lose. The row of a new one says if `phxqueue.in_test` is on."""
    return row is not None and not row[0]


def _note_claim(statement: Statement, row: Any, is_open: Callable[[], bool]) -> None:
    if _must_commit(row):
        statement.transactions.append(is_open)


def find_owner(tx: Any, *, is_async: bool) -> Any:
    """Returns the session or the connection of a handle, or refuses the handle."""
    tx = _unwrap(tx)
    if is_async:
        if not is_a(tx, *_ASYNC_OWNERS, *ASYNCPG_CONNECTIONS):
            raise _handle_error(tx, "an async", "for a blocking one, call claim, send, abort, signal or install")
    elif not is_a(tx, "sqlalchemy.Session", "sqlalchemy.Connection", "psycopg.Connection", "psycopg2.connection"):
        raise _handle_error(tx, "a blocking", "for asyncio, await aclaim, asend, aabort, asignal or ainstall")
    return tx


def _unwrap(tx: Any) -> Any:
    if is_a(tx, "sqlalchemy.scoped_session", "sqlalchemy.async_scoped_session"):
        return tx()
    if is_a(tx, "sqlalchemy.SessionTransaction", "sqlalchemy.AsyncSessionTransaction"):
        return tx.session
    is_cursor = is_a(tx, "psycopg.BaseCursor", "psycopg2.cursor")
    if is_cursor or is_a(tx, "psycopg.BaseTransaction", "sqlalchemy.Transaction", "sqlalchemy.AsyncTransaction"):
        return tx.connection
    return tx


def is_a(value: object, *classes: str) -> bool:
    """Whether a value is an instance of one of the classes, each named with its top-level package."""
    kind: type = type(value)
    return not _class_names(kind).isdisjoint(classes)


@functools.lru_cache(maxsize=64)
def _class_names(kind: type) -> frozenset[str]:
    return frozenset(f"{each.__module__.partition('.')[0]}.{each.__name__}" for each in kind.__mro__)


def _tuples(_cursor: object) -> object:
    """The application's row factory may need columns that our statements lack."""
    return tuple


def _check_transaction(driver: Any, needs_transaction: bool) -> None:
    is_idle = getattr(getattr(driver, "info", None), "transaction_status", IDLE) == IDLE
    if needs_transaction and is_idle and getattr(driver, "autocommit", False):
        raise argument_error("in autocommit mode, a claim would commit before its work: call claim in a transaction")


def _handle_error(tx: object, form: str, remedy: str) -> PhxQueueError:
    kind = type(tx).__name__
    return argument_error(f"tx must be {form} connection or session of psycopg or SQLAlchemy, not {kind}; {remedy}")


@contextlib.contextmanager
def _explaining_missing_schema(statement: Statement) -> Generator[None]:
    try:
        yield
    except Exception as error:
        if statement.values is None or sqlstate_of(error) not in MISSING_CODES:
            raise
        remedy = "run phxqueue.postgres.install as its owner, and commit"
        raise argument_error(f"the schema phxqueue is missing or outdated: {remedy}") from error
