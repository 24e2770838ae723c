"""Opens the transaction or savepoint of a claim with `work`, on a handle of psycopg, psycopg2 or SQLAlchemy."""

import contextlib
import functools
import importlib
import weakref
from collections.abc import Callable
from typing import Any

from .._errors import PhxQueueError, argument_error
from ._handles import IDLE, afetch, check_sqlalchemy, fetch, find_owner, is_a
from ._statements import IN_TEST, Statement
from ._work import Block

# The keys are transactions of SQLAlchemy.
_commit_listeners: weakref.WeakKeyDictionary[Any, list[Callable[[], None]]] = weakref.WeakKeyDictionary()


def to_block(tx: Any, *, is_async: bool) -> Block:
    """Returns the block for the library of a handle."""
    owner = find_owner(tx, is_async=is_async)
    if is_a(owner, "sqlalchemy.Session", "sqlalchemy.AsyncSession"):
        return _Session(tx, owner, is_async)
    if is_a(owner, "sqlalchemy.Connection", "sqlalchemy.AsyncConnection"):
        return _Connection(tx, owner, is_async)
    return (_Psycopg2 if is_a(owner, "psycopg2.connection") else _Psycopg)(tx, owner, is_async)


class _Handle:
    on_commit: Callable[[Callable[[], None]], None] | None = None

    def __init__(self, tx: Any, owner: Any, is_async: bool) -> None:
        self._tx, self._owner, self.is_async = tx, owner, is_async

    async def fetch(self, statement: Statement) -> Any:
        return await afetch(self._owner, statement) if self.is_async else fetch(self._owner, statement)

    async def _enter(self, stack: contextlib.AsyncExitStack, manager: Any) -> None:
        if self.is_async:
            await stack.enter_async_context(manager)
        else:
            stack.enter_context(manager)

    async def _run_sync(self, function: Any) -> Any:
        """Calls a function with the blocking form of a handle of SQLAlchemy."""
        return await self._owner.run_sync(function) if self.is_async else function(self._owner)

    async def _is_in_test(self) -> bool:
        return await self.fetch(Statement(f"select 1 where {IN_TEST}")) is not None


class _Psycopg(_Handle):
    async def begin(self, stack: contextlib.AsyncExitStack) -> bool:
        connection = self._owner
        is_open: bool = connection.info.transaction_status != IDLE
        # No public attribute shows a block. A version that lacks this one refuses nothing.
        is_explicit = connection.autocommit or getattr(connection, "_num_transactions", True)
        if is_open and not is_explicit and not await self._is_in_test():
            raise _implicit_error("connection.transaction()")
        await self._enter(stack, connection.transaction())
        return is_open


class _Psycopg2(_Handle):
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


class _Connection(_Handle):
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

    def _admit(self, handle: Any) -> bool:
        # A connection does not show who has begun its transaction, so the ack depends on the commit itself.
        if self._tx is self._owner:
            self.on_commit = functools.partial(_listen_for_commit, handle)
        return True

    def _check(self, handle: Any) -> None:
        check_sqlalchemy(handle, needs_transaction=True)


class _Session(_Connection):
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
