"""Claims and sends messages in the application's own PostgreSQL transaction, with psycopg or SQLAlchemy.

    with Session(engine) as session, session.begin():
        if phxqueue.postgres.claim(session, message):
            session.add(Booking(cents=message.body["cents"]))
            phxqueue.postgres.send(session, "receipts", message.body)

No function commits or rolls back. docs/reference/python.md has the rules.
"""

from __future__ import annotations

from datetime import timedelta
from typing import TYPE_CHECKING, Any

from .._bodies import JSON, Body, MessageOptions
from .._queue import BaseQueue
from .._tracing import SendSpans
from .._working.message import BaseMessage
from ._claims import begin_claim
from ._handles import AsyncTransaction, Transaction, aexecute, execute
from ._rows import check_queue_name, encode_row, to_insert
from ._statements import FIND_FOREIGN_TABLE, INSTALL_SQL, Statement

if TYPE_CHECKING:
    from typing_extensions import Unpack

__all__ = ["INSTALL_SQL", "AsyncTransaction", "Transaction", "aclaim", "ainstall", "asend", "claim", "install", "send"]


def claim(
    tx: Transaction, message: BaseMessage[Any], name: str | None = None, *, keep_ms: int | timedelta | None = None
) -> bool:
    """Records a message in the transaction of `tx`. Returns False if an earlier delivery has committed its claim.

    `name` tells two pieces of work for one message apart. Inside a step, the claim is that step's. It is kept for
    `keep_ms`, by default 14 days. A handle in autocommit mode is refused.
    """
    return execute(tx, begin_claim(message, name, keep_ms))


async def aclaim(
    tx: AsyncTransaction, message: BaseMessage[Any], name: str | None = None, *, keep_ms: int | timedelta | None = None
) -> bool:
    """Like `claim`, for asyncio."""
    return await aexecute(tx, begin_claim(message, name, keep_ms))


def send(tx: Transaction, queue: str | BaseQueue[Body], body: Body, **options: Unpack[MessageOptions]) -> str:
    """Stores a message that the relay sends if the transaction of `tx` commits. Returns its header `outbox-id`.

    It takes the options of `Queue.send`. A queue object in place of a name applies its codec and schema.
    """
    name, codec = (queue.name, queue._codec) if isinstance(queue, BaseQueue) else (queue, JSON)
    with SendSpans(name := check_queue_name(name), None) as spans:
        outbox_id, message = encode_row(codec, body, spans.start(options))
        execute(tx, to_insert(name, message))
    spans.end(None)
    return outbox_id


async def asend(
    tx: AsyncTransaction, queue: str | BaseQueue[Body], body: Body, **options: Unpack[MessageOptions]
) -> str:
    """Like `send`, for asyncio."""
    name, codec = (queue.name, queue._codec) if isinstance(queue, BaseQueue) else (queue, JSON)
    with SendSpans(name := check_queue_name(name), None) as spans:
        outbox_id, message = encode_row(codec, body, spans.start(options))
        await aexecute(tx, to_insert(name, message))
    spans.end(None)
    return outbox_id


def install(tx: Transaction) -> None:
    """Creates or migrates the schema `phxqueue`, unless another role owns it. In Alembic, pass `op.get_bind()`."""
    if not execute(tx, Statement(FIND_FOREIGN_TABLE)):
        execute(tx, Statement(INSTALL_SQL))


async def ainstall(tx: AsyncTransaction) -> None:
    """Like `install`, for asyncio."""
    if not await aexecute(tx, Statement(FIND_FOREIGN_TABLE)):
        await aexecute(tx, Statement(INSTALL_SQL))
