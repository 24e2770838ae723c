"""Opens the transaction of a claim that owns it, through the public API of a pool or of SQLAlchemy's factories."""

import contextlib
from collections.abc import Mapping
from contextlib import AbstractAsyncContextManager, AbstractContextManager
from typing import Any, Protocol, TypeVar

from .._errors import argument_error
from ._blocks import ConnectionBlock, HandleBlock, SessionBlock
from ._handles import is_a
from ._work import Block

Tx = TypeVar("Tx", covariant=True)


class _Begins(Protocol[Tx]):
    def begin(self) -> AbstractContextManager[Tx]: ...


class _Lends(Protocol[Tx]):
    def connection(self) -> AbstractContextManager[Tx]: ...


class _AsyncBegins(Protocol[Tx]):
    def begin(self) -> AbstractAsyncContextManager[Tx]: ...


class _AsyncLends(Protocol[Tx]):
    def connection(self) -> AbstractAsyncContextManager[Tx]: ...


class _Acquires(Protocol[Tx]):
    def acquire(self) -> AbstractAsyncContextManager[Tx]: ...


Database = _Begins[Tx] | _Lends[Tx]
"""A `sessionmaker` or `Engine` of SQLAlchemy, or a `ConnectionPool` of psycopg. `work` gets the type parameter."""
AsyncDatabase = _AsyncBegins[Tx] | _AsyncLends[Tx] | _Acquires[Tx]
"""The asyncio form of a `Database`, or a `Pool` of asyncpg."""

# psycopg keeps the options of a transaction in these attributes of its connection.
_PSYCOPG_OPTIONS = ("isolation_level", "read_only", "deferrable")


class _Pooled(HandleBlock):
    """Takes a handle from the database for each `begin`, and gives it back when the block ends."""

    is_older_form = False
    may_ignore_refused_commit = False
    always_passes_tx = True

    def __init__(self, database: Any, options: Mapping[str, object], is_async: bool) -> None:
        super().__init__(None, None, is_async)
        self._database = database
        self._options = options

    async def _take(self, stack: contextlib.AsyncExitStack, manager: Any) -> None:
        self.tx = await self._enter(stack, manager)
        self._owner = self.tx


class _SessionMaker(_Pooled, SessionBlock):
    async def begin(self, stack: contextlib.AsyncExitStack) -> bool:
        await self._take(stack, self._database())
        await self._enter(stack, self.tx.begin())
        if self._options:
            await self._run_sync(lambda session: session.connection(execution_options=self._options))
        await self._run_sync(self._check)
        return False


class _Engine(_Pooled, ConnectionBlock):
    async def begin(self, stack: contextlib.AsyncExitStack) -> bool:
        await self._take(stack, self._database.connect())
        if self._options:
            await self._run_sync(lambda connection: connection.execution_options(**self._options))
        await self._enter(stack, self.tx.begin())
        await self._run_sync(self._check)
        return False


class _PsycopgPool(_Pooled):
    def __init__(self, database: Any, options: Mapping[str, object], is_async: bool) -> None:
        if unknown := options.keys() - _PSYCOPG_OPTIONS:
            known = ", ".join(_PSYCOPG_OPTIONS)
            raise argument_error(f"{min(unknown)!r} is not an option of a transaction of psycopg: use {known}")
        super().__init__(database, options, is_async)

    async def begin(self, stack: contextlib.AsyncExitStack) -> bool:
        await self._take(stack, self._database.connection())
        if self._options:
            # The pool's next user must get the connection as it was.
            stack.push_async_callback(self._configure, {name: getattr(self.tx, name) for name in self._options})
            await self._configure(self._options)
        await self._enter(stack, self.tx.transaction())
        return False

    async def _configure(self, options: Mapping[str, object]) -> None:
        if self.tx.closed:
            return
        for name, value in options.items():
            if self.is_async:
                await getattr(self.tx, f"set_{name}")(value)
            else:
                setattr(self.tx, name, value)


class _AsyncpgPool(_Pooled):
    async def begin(self, stack: contextlib.AsyncExitStack) -> bool:
        await self._take(stack, self._database.acquire())
        await self._enter(stack, self.tx.transaction(**self._options))
        return False


# For each class of a database: its block, and whether it belongs to asyncio.
_DATABASES: dict[str, tuple[type[_Pooled], bool]] = {
    "sqlalchemy.sessionmaker": (_SessionMaker, False),
    "sqlalchemy.async_sessionmaker": (_SessionMaker, True),
    "sqlalchemy.Engine": (_Engine, False),
    "sqlalchemy.AsyncEngine": (_Engine, True),
    "psycopg_pool.ConnectionPool": (_PsycopgPool, False),
    "psycopg_pool.AsyncConnectionPool": (_PsycopgPool, True),
    "asyncpg.Pool": (_AsyncpgPool, True),
}


def to_own_block(database: object, options: Mapping[str, object] | None, *, is_async: bool) -> Block | None:
    """Returns the block for a pool, an engine or a sessionmaker, and None for any other argument."""
    for name, (block_class, needs_async) in _DATABASES.items():
        if is_a(database, name):
            if needs_async != is_async:
                remedy = "await aclaim" if needs_async else "call claim"
                raise argument_error(f"{name} is {'async' if needs_async else 'blocking'}: {remedy} instead")
            if options is not None and not isinstance(options, Mapping):
                raise argument_error(f"transaction must be a dictionary of the library's options, not {options!r}")
            return block_class(database, options or {}, is_async)
    if options is not None:
        raise argument_error("transaction needs a pool, an engine or a sessionmaker as the first argument of the claim")
    return None
