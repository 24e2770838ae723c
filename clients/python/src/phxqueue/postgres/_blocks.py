"""Opens the transaction or savepoint of a claim with `work`, on a handle of psycopg, psycopg2 or SQLAlchemy."""

import contextlib
import dataclasses
import functools
import importlib
import weakref
from collections.abc import Callable
from typing import Any

from .._errors import PhxQueueError, argument_error
from .._working.runners import Finally
from ._handles import IDLE, afetch, check_sqlalchemy, fetch, find_owner, is_a
from ._statements import IN_TEST, Statement
from ._work import Block

# The keys are transactions of SQLAlchemy.
_commit_listeners: weakref.WeakKeyDictionary[Any, list[Callable[[], None]]] = weakref.WeakKeyDictionary()


def to_block(tx: Any, *, is_async: bool) -> Block:
    """Returns the block for the library of a handle."""
    owner = find_owner(tx, is_async=is_async)
    if is_a(owner, "sqlalchemy.Session", "sqlalchemy.AsyncSession"):
        return SessionBlock(tx, owner, is_async)
    if is_a(owner, "sqlalchemy.Connection", "sqlalchemy.AsyncConnection"):
        return ConnectionBlock(tx, owner, is_async)
    return (_Psycopg2 if is_a(owner, "psycopg2.connection") else _Psycopg)(tx, owner, is_async)


class HandleBlock(Block):
    """A block on a connection or a session. That is the `owner`, whereas `tx` may also be its cursor or transaction."""

    def __init__(self, tx: Any, owner: Any, is_async: bool) -> None:
        self.tx = tx
        self._owner = owner
        self.is_async = is_async

    async def fetch(self, statement: Statement) -> Any:
        return await afetch(self._owner, statement) if self.is_async else fetch(self._owner, statement)

    async def _enter(self, stack: contextlib.AsyncExitStack, manager: Any) -> Any:
        return await stack.enter_async_context(manager) if self.is_async else stack.enter_context(manager)

    async def _run_sync(self, function: Any) -> Any:
        """Calls a function with the blocking form of a handle of SQLAlchemy."""
        return await self._owner.run_sync(function) if self.is_async else function(self._owner)

    async def _is_in_test(self) -> bool:
        return await self.fetch(Statement(f"select 1 where {IN_TEST}")) is not None


class _Psycopg(HandleBlock):
    async def begin(self, stack: contextlib.AsyncExitStack) -> bool:
        connection = self._owner
        is_open: bool = connection.info.transaction_status != IDLE
        # No public attribute shows a block. A version that lacks this one refuses nothing.
        is_explicit = connection.autocommit or getattr(connection, "_num_transactions", True)
        if is_open and not is_explicit and not await self._is_in_test():
            raise _implicit_error("connection.transaction()")
        await self._enter(stack, connection.transaction())
        return is_open


class _Psycopg2(HandleBlock):
    async def begin(self, stack: contextlib.AsyncExitStack) -> bool:
        connection = self._owner
        is_open = connection.info.transaction_status != IDLE
        if not (is_open and (connection.autocommit or await self._is_in_test())):
            # psycopg2 shows a block only by refusing to enter a second one.
            with contextlib.suppress(connection.ProgrammingError):
                stack.enter_context(connection)
                if is_open:
                    raise _implicit_error("connection")
                return False
        fetch(connection, Statement("savepoint phxqueue_claim"))
        stack.push(self._end_savepoint)
        return True

    def _end_savepoint(self, error_type: object, *_: object) -> None:
        if error_type is None:
            fetch(self._owner, Statement("release phxqueue_claim"))
        else:
            # If the savepoint is gone, this failure keeps the transaction from committing.
            with contextlib.suppress(self._owner.Error):
                fetch(self._owner, Statement("rollback to phxqueue_claim; release phxqueue_claim"))


class ConnectionBlock(HandleBlock):
    """A block on a connection of SQLAlchemy."""

    # The blocking form of the connection, once the block has begun.
    _connection: Any = None
    # Whether the work has committed through SQLAlchemy, which then refuses every statement until the block ends.
    _has_committed = False

    async def begin(self, stack: contextlib.AsyncExitStack) -> bool:
        is_open: bool = self._owner.in_transaction()
        if is_open and not await self._run_sync(self._admit) and not await self._is_in_test():
            raise _implicit_error("tx.begin()")
        if not is_open:
            await self._enter(stack, self._owner.begin())
        await self._run_sync(self._check)
        if is_open:
            await self._enter(stack, self._owner.begin_nested())
        return is_open

    async def fetch(self, statement: Statement) -> Any:
        if self._has_committed:
            return await self._run_sync(lambda _: self._fetch_elsewhere(statement))
        return await super().fetch(statement)

    def around_work(self, refuse: Callable[[], PhxQueueError] | None) -> contextlib.AbstractContextManager[object]:
        def before_commit(connection: Any) -> None:
            if refuse is None:
                self._has_committed = True
                return
            error = refuse()
            # SQLAlchemy assumes that a failed commit has ended the transaction.
            connection.connection.dbapi_connection.rollback()
            raise error

        event = importlib.import_module("sqlalchemy").event
        event.listen(self._connection, "commit", before_commit)
        return Finally(functools.partial(event.remove, self._connection, "commit", before_commit))

    def _fetch_elsewhere(self, statement: Statement) -> Any:
        with self._connection.engine.begin() as connection:
            return fetch(connection, dataclasses.replace(statement, needs_transaction=False))

    def _admit(self, handle: Any) -> bool:
        # A connection does not show who has begun its transaction, so the ack depends on the commit itself.
        if self.tx is self._owner:
            self.on_commit = functools.partial(_listen_for_commit, handle)
        return True

    def _check(self, handle: Any) -> None:
        check_sqlalchemy(handle, needs_transaction=True)
        self._connection = handle


class SessionBlock(ConnectionBlock):
    """A block on a session of SQLAlchemy."""

    async def flush(self) -> None:
        await self._run_sync(lambda session: session.flush())

    def _admit(self, handle: Any) -> bool:
        return bool(handle.get_transaction().origin.name != "AUTOBEGIN")

    def _check(self, handle: Any) -> None:
        super()._check(handle.connection())


def _listen_for_commit(connection: Any, listener: Callable[[], None]) -> None:
    _commit_listeners.setdefault(connection.get_transaction(), []).append(listener)
    for name in ("commit", "commit_twophase"):
        importlib.import_module("sqlalchemy").event.listen(connection, name, _report_commit)


def _report_commit(connection: Any, *_: object) -> None:
    for listener in _commit_listeners.pop(connection.get_transaction(), []):
        listener()


def _implicit_error(block: str) -> PhxQueueError:
    problem = "an earlier statement has opened a transaction that may never commit"
    return argument_error(f'{problem}: move that statement into work, or put it and the claim inside "with {block}"')
