"""Claims a message in the current transaction."""

import sys
from datetime import timedelta
from typing import Any

from django.core.exceptions import ImproperlyConfigured
from django.db import connections

from .._errors import argument_error
from .._message import BaseMessage
from .._step_transactions import is_from_test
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
        _report_silent_rollback(connection)
    return is_new


def _report_silent_rollback(connection: Any) -> None:
    """Makes the outermost `atomic` block raise if it ends without an exception after a failed query.

    Django has no hook for that, so this overrides two methods of the connection until the transaction ends.
    """

    def end(*, commits: bool) -> None:
        del connection.commit, connection.rollback
        if (commits or sys.exc_info()[1] is None) and connection.connection and is_aborted(connection.connection):
            connection.rollback()
            raise aborted_error()
        (connection.commit if commits else connection.rollback)()

    connection.commit = lambda: end(commits=True)
    connection.rollback = lambda: end(commits=False)
