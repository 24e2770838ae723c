"""Runs a statement on a handle of psycopg or SQLAlchemy. It knows their classes by name, and so needs neither."""

import contextlib
import importlib
from collections.abc import Awaitable, Callable, Generator
from typing import Any, Protocol

from .._errors import PhxQueueError, argument_error
from ._commits import expect_commit, watch_psycopg, watch_session, watch_sqlalchemy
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


Transaction = _Commits | _HasConnection
"""A connection, cursor or transaction of psycopg, or a connection, session or transaction of SQLAlchemy."""
AsyncTransaction = _AsyncCommits | _HasAsyncConnection
"""The asyncio form of a `Transaction`."""

# libpq's state of a connection without a transaction.
_IDLE = 0


def execute(tx: Any, statement: Statement) -> bool:
    """Runs a statement, and returns whether it has selected a row."""
    tx = _find_owner(tx)
    with _explaining_missing_schema(statement):
        if _is(tx, "sqlalchemy.Session", "sqlalchemy.scoped_session"):
            return _execute_in_session(tx() if callable(tx) else tx, statement)
        if _is(tx, "sqlalchemy.Connection"):
            return _execute_in_sqlalchemy(tx, statement)
        if not _is(tx, "psycopg.Connection", "psycopg2.connection"):
            raise _handle_error(tx, "a blocking", "for asyncio, await aclaim, asend or ainstall")
        _check_transaction(tx, statement)
        with tx.cursor(row_factory=_tuples) if _is(tx, "psycopg.Connection") else tx.cursor() as cursor:
            cursor.execute(statement.text, statement.values)
            row = cursor.fetchone() if statement.is_select else None
        if statement.needs_transaction:
            _note_claim(statement, row, watch_psycopg(tx))
        return row is not None


async def aexecute(tx: Any, statement: Statement) -> bool:
    """Like `execute`, for asyncio."""
    tx = _find_owner(tx)
    with _explaining_missing_schema(statement):
        if _is(tx, "sqlalchemy.AsyncSession", "sqlalchemy.async_scoped_session"):
            session: Any = tx() if callable(tx) else tx
            return bool(await session.run_sync(_execute_in_session, statement))
        if _is(tx, "sqlalchemy.AsyncConnection"):
            return bool(await tx.run_sync(_execute_in_sqlalchemy, statement))
        if not _is(tx, "psycopg.AsyncConnection"):
            raise _handle_error(tx, "an async", "for a blocking one, call claim, send or install")
        _check_transaction(tx, statement)
        async with tx.cursor(row_factory=_tuples) as cursor:
            await cursor.execute(statement.text, statement.values)
            row = await cursor.fetchone() if statement.is_select else None
        if statement.needs_transaction:
            _note_claim(statement, row, watch_psycopg(tx))
        return row is not None


def _execute_in_session(session: Any, statement: Statement) -> bool:
    has_row = _execute_in_sqlalchemy(session.connection(), statement)
    if statement.needs_transaction:
        watch_session(session)
    return has_row


def _execute_in_sqlalchemy(connection: Any, statement: Statement) -> bool:
    if connection.dialect.name != "postgresql":
        raise argument_error(f"phxqueue.postgres needs PostgreSQL, not {connection.dialect.name}")
    # In the mode AUTOCOMMIT, SQLAlchemy's `begin` opens no transaction, which only the driver shows.
    _check_transaction(connection.connection.dbapi_connection, statement)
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
    return row is not None


def _must_commit(row: Any) -> bool:
    """A repeated claim has no row, and no writes to lose. The row of a new one says if `phxqueue.in_test` is on."""
    return row is not None and not row[0]


def _note_claim(statement: Statement, row: Any, is_open: Callable[[], bool]) -> None:
    if _must_commit(row):
        statement.transactions.append(is_open)


def _find_owner(tx: Any) -> Any:
    """Returns the session or the connection of a transaction or a cursor."""
    if _is(tx, "sqlalchemy.SessionTransaction", "sqlalchemy.AsyncSessionTransaction"):
        return tx.session
    is_cursor = _is(tx, "psycopg.BaseCursor", "psycopg2.cursor")
    if is_cursor or _is(tx, "psycopg.BaseTransaction", "sqlalchemy.Transaction", "sqlalchemy.AsyncTransaction"):
        return tx.connection
    return tx


def _is(value: object, *classes: str) -> bool:
    return any(f"{each.__module__.partition('.')[0]}.{each.__name__}" in classes for each in type(value).__mro__)


def _tuples(_cursor: object) -> object:
    """The application's row factory may need columns that our statements lack."""
    return tuple


def _check_transaction(driver: Any, statement: Statement) -> None:
    is_idle = getattr(getattr(driver, "info", None), "transaction_status", _IDLE) == _IDLE
    if statement.needs_transaction and is_idle and getattr(driver, "autocommit", False):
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
