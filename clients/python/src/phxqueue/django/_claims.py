"""Claims a message in a transaction of Django."""

import contextlib
from collections.abc import Callable
from datetime import timedelta
from typing import Any

from django.core.exceptions import ImproperlyConfigured
from django.db import connections, transaction

from .._errors import argument_error
from .._workflows.transactions import is_from_test
from .._working.message import BaseMessage
from ..postgres._claims import ClaimWithoutWork
from ..postgres._legacy.atomic_blocks import watch_atomic
from ..postgres._statements import Statement
from ..postgres._work import NO_WORK, Block, WorkClaim
from ._outbox import open_cursor
from ._settings import get_settings


def claim(
    message: BaseMessage[Any],
    name: str | None = None,
    *,
    work: Callable[[], object] | Callable[[Any], object] = NO_WORK,
    keep_ms: int | timedelta | None = None,
) -> bool:
    """Calls `work` in an `atomic` block, unless the message is claimed already. Returns whether it did.

    It needs PostgreSQL with the outbox, and takes `name` and `keep_ms` as `phxqueue.postgres.claim` does. If `work`
    requires an argument, it gets Django's connection.

    Deprecated: a call without `work` only records the message in the current `atomic` block, and cannot detect every
    loss of the writes that follow. Pass those writes as `work` instead.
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
    call = ClaimWithoutWork(message, name, keep_ms)
    # The transaction of a `TestCase` must not hide a handler that lacks its own.
    if all(map(is_from_test, connection.atomic_blocks)) and (connection.in_atomic_block or connection.get_autocommit()):
        remedy = f"call claim inside transaction.atomic(using={settings.database!r})"
        raise argument_error(f"in autocommit mode, a claim would commit before its work: {remedy}")
    with call.recording():
        return call.conclude(_fetch(connection, call.statement) is not None)


def _fetch(connection: Any, statement: Statement) -> Any:
    with open_cursor(connection.alias) as cursor:
        cursor.execute(statement.text, statement.values)
        row = cursor.fetchone() if statement.is_select else None
    if row is not None and statement.needs_transaction:
        _watch(connection, statement)
    return row


class _Atomic(Block):
    """The block of a claim with `work`. Django refuses the query for the marker if it has decided to roll back."""

    def __init__(self, connection: Any) -> None:
        self.tx = connection
        self.is_older_form = connection.in_atomic_block

    async def begin(self, stack: contextlib.AsyncExitStack) -> bool:
        is_open: bool = self.tx.in_atomic_block
        if not is_open and not self.tx.get_autocommit():
            raise argument_error("without autocommit, Django would not commit the claim: turn autocommit on")
        stack.enter_context(transaction.atomic(using=self.tx.alias))
        return is_open

    async def fetch(self, statement: Statement) -> Any:
        return _fetch(self.tx, statement)


def _watch(connection: Any, claim: Statement) -> None:
    if connection.in_atomic_block and connection.commit_on_exit:
        watch_atomic(connection, claim)
