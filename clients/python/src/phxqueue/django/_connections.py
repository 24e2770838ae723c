"""Gives each call of a handler the database connections that a request gets."""

import asyncio
import functools
import inspect
import threading
from collections.abc import Awaitable, Callable, Coroutine
from contextlib import AbstractAsyncContextManager, AbstractContextManager
from typing import Any, TypeVar, cast

from asgiref.sync import ThreadSensitiveContext, sync_to_async
from django.db import connections, reset_queries
from django.db.backends.signals import connection_created

from .._errors import PhxQueueError, logger
from .._working.resources import Resources, resources
from ._open_writes import has_open_writes, left_open_error

Function = TypeVar("Function", bound=Callable[..., Any])

# Its `is_in_handler` is set while the thread runs a blocking handler.
_thread = threading.local()


def manage_connections(handler: Function) -> Function:
    """Decorates a blocking or async handler, so that it gets working database connections and gives them back.

    `manage.py phxqueue_work` and `python -m phxqueue work` do this themselves. Use it with `Queue.work`.
    It leaves a connection alone on which the caller has a transaction open.
    """
    check_pooled_connections()

    async def await_inside(call: Awaitable[Any]) -> Any:
        async with around_async():
            return await call

    async def awaiting(*args: Any, **kwargs: Any) -> Any:
        return await await_inside(handler(*args, **kwargs))

    def blocking(*args: Any, **kwargs: Any) -> Any:
        with around():
            result = handler(*args, **kwargs)
        # A decorator may hide an async function. Another awaitable, such as a future or an ORM's row, may be a value.
        return await_inside(result) if isinstance(result, Coroutine) else result

    return cast(Function, functools.wraps(handler)(awaiting if inspect.iscoroutinefunction(handler) else blocking))


def around() -> AbstractContextManager[object]:
    """Encloses a call of a blocking handler, whose thread will make further calls."""
    return _SharedThread()


def around_async() -> AbstractAsyncContextManager[object]:
    """Runs the queries of an async handler in a thread of their own. By default, all would share one connection."""
    return _OwnThread()


class _SharedThread:
    """It is a class for the same reason as `Finally`."""

    def __enter__(self) -> None:
        self._was_in_handler, self._kept = getattr(_thread, "is_in_handler", False), _connections_of_caller()
        _release(_keep_if_usable, self._kept)
        _thread.is_in_handler = True
        self._token = resources.set(_RESOURCES)

    def __exit__(self, kind: object, *_: object) -> None:
        resources.reset(self._token)
        _thread.is_in_handler = self._was_in_handler
        if (loss := _release(_keep_if_usable, self._kept)) and kind is None:
            raise loss


class _OwnThread:
    """It is a class for the same reason as `Finally`."""

    def __init__(self) -> None:
        self._context: Any = ThreadSensitiveContext()  # type: ignore[no-untyped-call]

    async def __aenter__(self) -> None:
        await self._context.__aenter__()
        try:
            # Under `async_to_sync` or within another handler, the queries run in the caller's thread after all.
            self._kept = await sync_to_async(_connections_of_caller)()
        except BaseException:
            await self._context.__aexit__(None, None, None)
            raise
        self._token = resources.set(_RESOURCES)

    async def __aexit__(self, *outcome: object) -> None:
        resources.reset(self._token)
        try:
            # The thread ends here. After a cancellation, this waits for the query that it may still be running.
            loss = await asyncio.shield(sync_to_async(_release)(lambda connection: connection.close(), self._kept))
        finally:
            await self._context.__aexit__(*outcome)
        if loss and outcome[0] is None:
            raise loss


def _give_back_idle() -> None:
    _release(_keep_if_usable, [each for each in connections.all(initialized_only=True) if _is_in_transaction(each)])


_RESOURCES = Resources(manage_connections, _give_back_idle)


def check_pooled_connections() -> None:
    """Makes this process check each connection that it takes from a pool. Django needs CONN_HEALTH_CHECKS for that."""
    connection_created.connect(_replace_if_dropped)


def call_and_check_commit(function: Callable[[], object]) -> object:
    """Calls a function, and fails if it leaves writes uncommitted. It serves a handler that sends its ack itself."""
    kept = [each for each in connections.all(initialized_only=True) if _is_in_transaction(each)]
    value = function()
    for connection in connections.all(initialized_only=True):
        if connection not in kept and has_open_writes(connection):
            raise left_open_error(connection)
    return value


def _is_in_transaction(connection: Any) -> bool:
    is_manual = connection.connection is not None and connection.autocommit != connection.settings_dict["AUTOCOMMIT"]
    return bool(connection.in_atomic_block or is_manual)


def _connections_of_caller() -> list[Any]:
    """Lists the connections that have a transaction open, or that belong to a handler around the call."""
    is_in_handler = getattr(_thread, "is_in_handler", False)
    return [each for each in connections.all(initialized_only=True) if is_in_handler or _is_in_transaction(each)]


def _release(release: Callable[[Any], object], kept: list[Any]) -> PhxQueueError | None:
    """Releases all connections but those of `kept`, and returns an error if that has dropped writes.

    It never raises, because the handler may have committed its work.
    """
    loss = None
    if not kept:
        reset_queries()
    for connection in connections.all(initialized_only=True):
        if connection in kept:
            continue
        had_writes = has_open_writes(connection)
        try:
            release(connection)
        except Exception:
            logger.warning("cannot close the connection to the database %s", connection.alias, exc_info=True)
        if had_writes and (connection.in_atomic_block or connection.connection is None):
            loss = left_open_error(connection)
    return loss


def _keep_if_usable(connection: Any) -> None:
    """Returns a connection to its pool, or closes it if it is broken or older than CONN_MAX_AGE."""
    if connection.in_atomic_block:
        # After a handler has left its transaction open, Django would refuse to connect this object again.
        del connections[connection.alias]
        connection.close()
    else:
        # A connection may be dropped while it is idle, which must not cost the next message an attempt.
        connection.health_check_enabled = True
        connection.close_if_unusable_or_obsolete()


def _replace_if_dropped(*, connection: Any, **_: object) -> None:
    pool = connection.pool if connection.vendor == "postgresql" else None
    if pool is not None and not connection.settings_dict["CONN_HEALTH_CHECKS"] and not connection.is_usable():
        connection.close()
        # The other idle connections have probably been dropped too.
        pool.check()
        connection.connect()
