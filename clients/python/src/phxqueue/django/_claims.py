"""Claims a message in the current transaction."""

from datetime import timedelta
from typing import Any

from django.core.exceptions import ImproperlyConfigured
from django.db import connections

from .._errors import argument_error
from .._message import BaseMessage
from .._step_transactions import is_from_test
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
        return cursor.fetchone() is not None
