"""Claims a message in a transaction of Django."""

import contextlib
import sys
from collections.abc import Callable
from datetime import timedelta
from typing import Any

from django.core.exceptions import ImproperlyConfigured
from django.db import connections, transaction

from .._errors import argument_error
from .._workflows.transactions import is_from_test
from .._working.message import BaseMessage
from ..postgres._claims import begin_claim
from ..postgres._legacy.aborted import aborted_error, find_commit_error, is_aborted
from ..postgres._statements import Statement
from ..postgres._work import NO_WORK, WorkClaim
from ._outbox import open_cursor
from ._settings import get_settings


def claim(
    message: BaseMessage[Any],
    name: str | None = None,
    *,
    work: Callable[[], object] = NO_WORK,
    keep_ms: int | timedelta | None = None,
) -> bool:
    """Calls `work` in an `atomic` block, unless the message is claimed already. Returns whether it did.

    It needs PostgreSQL with the outbox, and takes the arguments of `phxqueue.postgres.claim`. Without `work`, it only
    records the message in the current `atomic` block.
    """
    settings = get_settings()
    connection = connections[settings.database]
    if connection.vendor != "postgresql":
        problem = f"claim needs PostgreSQL, but the database {settings.database!r} is {connection.display_name}"
        raise ImproperlyConfigured(f"{problem}: store message.id in a unique column instead")
    if not settings.has_outbox:
        raise ImproperlyConfigured("claim needs the outbox for its follow-ups: remove PHXQUEUE['OUTBOX']")
    if work is not NO_WORK:
        return WorkClaim(message, name, keep_ms, work).run_blocking(_Atomic(connection))
    # The transaction of a `TestCase` must not hide a handler that lacks its own.
    if all(map(is_from_test, connection.atomic_blocks)) and (connection.in_atomic_block or connection.get_autocommit()):
        remedy = f"call claim inside transaction.atomic(using={settings.database!r})"
        raise argument_error(f"in autocommit mode, a claim would commit before its work: {remedy}")
    return _fetch(connection, begin_claim(message, name, keep_ms)) is not None


def _fetch(connection: Any, statement: Statement) -> Any:
    with open_cursor(connection.alias) as cursor:
        cursor.execute(statement.text, statement.values)
        row = cursor.fetchone()
    if row is not None and statement.needs_transaction:
        _watch(connection, statement)
    return row


class _Atomic:
    """The block of a claim with `work`. Django refuses the query for the marker if it has decided to roll back."""

    is_async = False
    on_commit: Callable[[Callable[[], None]], None] | None = None

    def __init__(self, connection: Any) -> None:
        self._connection = connection

    async def begin(self, stack: contextlib.AsyncExitStack) -> bool:
        is_open: bool = self._connection.in_atomic_block
        if not is_open and not self._connection.get_autocommit():
            raise argument_error("without autocommit, Django would not commit the claim: turn autocommit on")
        stack.enter_context(transaction.atomic(using=self._connection.alias))
        return is_open

    async def fetch(self, statement: Statement) -> Any:
        return _fetch(self._connection, statement)


def _watch(connection: Any, claim: Statement) -> None:
    if connection.in_atomic_block and connection.commit_on_exit:
        watch = getattr(connection.commit, "__self__", None)
        (watch if isinstance(watch, _Watch) else _Watch(connection)).note_claim(claim)


class _Watch:
    """Makes an `atomic` block around a claim raise if a caught error has undone it, or its message was given back.

    Django has no hook for that, so this overrides four methods of the connection until the transaction ends.
    """

    def __init__(self, connection: Any) -> None:
        self._connection = connection
        self._is_in_test = any(map(is_from_test, connection.atomic_blocks))
        self._savepoints: dict[str | None, list[Statement]] = {}
        self._outer_error: BaseException | None = None
        self._claims: list[Statement] = []
        # Whether the handler has asked for the next rollback.
        self._wants_rollback = False
        connection.commit, connection.rollback = self._commit, self._rollback
        connection.savepoint_rollback, connection.set_rollback = self._savepoint_rollback, self._set_rollback

    def note_claim(self, claim: Statement) -> None:
        self._claims.append(claim)
        # The outermost block has no savepoint, and those of a `TestCase` roll back on purpose.
        blocks = zip(self._connection.atomic_blocks[1:], self._connection.savepoint_ids, strict=False)
        for block, sid in blocks:
            if not is_from_test(block):
                self._savepoints.setdefault(sid, []).append(claim)
        # The whole block may run in an `except` clause.
        self._outer_error = sys.exc_info()[1]

    def _commit(self) -> None:
        self._stop()
        driver = self._connection.connection
        with self._connection.wrap_database_errors:
            error = None if driver is None else find_commit_error(driver, self._claims)
        if error is not None:
            self._connection.rollback()
            raise error
        self._connection.commit()

    def _rollback(self) -> None:
        self._stop()
        is_silent = not self._is_in_test and self._is_silent(self._claims)
        self._connection.rollback()
        if is_silent:
            raise aborted_error()

    def _savepoint_rollback(self, sid: str) -> None:
        is_silent = sid in self._savepoints and self._is_silent(self._savepoints[sid])
        self._wants_rollback = False
        type(self._connection).savepoint_rollback(self._connection, sid)
        if is_silent:
            raise aborted_error()

    def _set_rollback(self, rollback: bool) -> None:
        type(self._connection).set_rollback(self._connection, rollback)
        self._wants_rollback = rollback

    def _is_silent(self, claims: list[Statement]) -> bool:
        """Django also rolls back after an error in a write that has never reached the database."""
        is_intended = self._wants_rollback or all(claim.is_given_back() for claim in claims)
        return sys.exc_info()[1] in (None, self._outer_error) and (not is_intended or self._is_aborted())

    def _is_aborted(self) -> bool:
        return self._connection.connection is not None and is_aborted(self._connection.connection)

    def _stop(self) -> None:
        del self._connection.commit, self._connection.rollback
        del self._connection.savepoint_rollback, self._connection.set_rollback
