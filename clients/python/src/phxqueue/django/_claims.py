"""Claims a message in the current transaction."""

import sys
from datetime import timedelta
from typing import Any

from django.core.exceptions import ImproperlyConfigured
from django.db import connections

from .._errors import argument_error
from .._workflows.transactions import is_from_test
from .._working.message import BaseMessage
from ..postgres._aborted import aborted_error, is_aborted
from ..postgres._claims import begin_claim
from ._outbox import open_cursor
from ._settings import get_settings


def claim(message: BaseMessage[Any], name: str | None = None, *, keep_ms: int | timedelta | None = None) -> bool:
    """Records a message in the current `atomic` block. Returns False if an earlier delivery has committed its claim.

    It needs PostgreSQL with the outbox, and takes the arguments of `phxqueue.postgres.claim`.
    """
    settings = get_settings()
    connection = connections[settings.database]
    if connection.vendor != "postgresql":
        problem = f"claim needs PostgreSQL, but the database {settings.database!r} is {connection.display_name}"
        raise ImproperlyConfigured(f"{problem}: store message.id in a unique column instead")
    if not settings.has_outbox:
        raise ImproperlyConfigured("claim needs the outbox for its follow-ups: remove PHXQUEUE['OUTBOX']")
    # The transaction of a `TestCase` must not hide a handler that lacks its own.
    if all(map(is_from_test, connection.atomic_blocks)) and (connection.in_atomic_block or connection.get_autocommit()):
        remedy = f"call claim inside transaction.atomic(using={settings.database!r})"
        raise argument_error(f"in autocommit mode, a claim would commit before its work: {remedy}")
    statement = begin_claim(message, name, keep_ms)
    with open_cursor(settings.database) as cursor:
        cursor.execute(statement.text, statement.values)
        is_new = cursor.fetchone() is not None
    if is_new and connection.in_atomic_block and connection.commit_on_exit:
        watch = getattr(connection.commit, "__self__", None)
        (watch if isinstance(watch, _Watch) else _Watch(connection)).note_claim()
    return is_new


class _Watch:
    """Makes an `atomic` block around a claim raise if it ends without an exception after a failed query.

    Django has no hook for that, so this overrides three methods of the connection until the transaction ends.
    """

    def __init__(self, connection: Any) -> None:
        self._connection = connection
        self._is_in_test = any(map(is_from_test, connection.atomic_blocks))
        self._savepoints: set[str | None] = set()
        self._outer_error: BaseException | None = None
        connection.commit, connection.rollback = self._commit, self._rollback
        connection.savepoint_rollback = self._savepoint_rollback

    def note_claim(self) -> None:
        # The outermost block has no savepoint, and those of a `TestCase` roll back on purpose.
        blocks = zip(self._connection.atomic_blocks[1:], self._connection.savepoint_ids, strict=False)
        self._savepoints.update(sid for block, sid in blocks if not is_from_test(block))
        # The whole block may run in an `except` clause.
        self._outer_error = sys.exc_info()[1]

    def _commit(self) -> None:
        self._stop()
        if self._is_aborted():
            self._connection.rollback()
            raise aborted_error()
        self._connection.commit()

    def _rollback(self) -> None:
        self._stop()
        is_silent = not self._is_in_test and self._is_silent()
        self._connection.rollback()
        if is_silent:
            raise aborted_error()

    def _savepoint_rollback(self, sid: str) -> None:
        is_silent = sid in self._savepoints and self._is_silent()
        type(self._connection).savepoint_rollback(self._connection, sid)
        if is_silent:
            raise aborted_error()

    def _is_silent(self) -> bool:
        return sys.exc_info()[1] in (None, self._outer_error) and self._is_aborted()

    def _is_aborted(self) -> bool:
        return self._connection.connection is not None and is_aborted(self._connection.connection)

    def _stop(self) -> None:
        del self._connection.commit, self._connection.rollback, self._connection.savepoint_rollback
