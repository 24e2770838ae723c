"""Claims, sends, aborts and signals messages in the application's PostgreSQL transaction, with psycopg or SQLAlchemy.

    def book() -> None:
        session.add(Booking(cents=message.body["cents"]))
        phxqueue.postgres.send(session, "receipts", message.body)

    with Session(engine) as session:
        phxqueue.postgres.claim(session, message, work=book)

docs/reference/python.md has the rules.
"""

from __future__ import annotations

from collections.abc import Callable
from datetime import timedelta
from typing import TYPE_CHECKING, Any

from .._bodies import Body, MessageOptions
from .._delivery import QueueRef, split_target
from .._tracing import SendSpans
from .._working.message import BaseMessage
from ._blocks import to_block
from ._claims import begin_claim
from ._controls import AbortOptions, SignalOptions, check_stored, to_abort, to_signal
from ._handles import AsyncTransaction, Transaction, afetch, fetch
from ._rows import check_queue_name, encode_row, to_insert
from ._statements import FIND_FOREIGN_TABLE, INSTALL_SQL, Statement
from ._work import NO_WORK, WorkClaim

if TYPE_CHECKING:
    from typing_extensions import Unpack

__all__ = [
    "INSTALL_SQL",
    "AsyncTransaction",
    "Transaction",
    "aabort",
    "abort",
    "aclaim",
    "ainstall",
    "asend",
    "asignal",
    "claim",
    "install",
    "send",
    "signal",
]


def claim(
    tx: Transaction,
    message: BaseMessage[Any],
    name: str | None = None,
    *,
    work: Callable[[], object] = NO_WORK,
    keep_ms: int | timedelta | None = None,
) -> bool:
    """Calls `work` unless a committed transaction has claimed the message, and returns whether it did.

    An idle `tx` gets a transaction, which commits. Inside a transaction block, the claim commits with that block.
    It raises `rolled_back` if the writes cannot commit with the claim, and `suspended` if the message is given back.

    `name` tells two pieces of work for one message apart. Inside a step, the claim is that step's. It is kept for
    `keep_ms`, by default 14 days.

    Deprecated: a call without `work` only records the message in the transaction of `tx`, and cannot detect every loss
    of the writes that follow. Pass those writes as `work` instead.
    """
    if work is NO_WORK:
        return fetch(tx, begin_claim(message, name, keep_ms)) is not None
    return WorkClaim(message, name, keep_ms, work).run_blocking(to_block(tx, is_async=False))


async def aclaim(
    tx: AsyncTransaction,
    message: BaseMessage[Any],
    name: str | None = None,
    *,
    work: Callable[[], object] = NO_WORK,
    keep_ms: int | timedelta | None = None,
) -> bool:
    """Like `claim`, for asyncio. `work` may be async.

    Deprecated: a call without `work`, as with `claim`. Pass your writes as `work` instead.
    """
    if work is NO_WORK:
        return await afetch(tx, begin_claim(message, name, keep_ms)) is not None
    return await WorkClaim(message, name, keep_ms, work).run(to_block(tx, is_async=True))


def send(tx: Transaction, queue: str | QueueRef[Body], body: Body, **options: Unpack[MessageOptions]) -> str:
    """Stores a message that the relay sends if the transaction of `tx` commits. Returns its header `outbox-id`.

    It takes the options of `Queue.send`. A queue or kind in place of a name applies its codec and schema.
    """
    name, codec, kind = split_target(queue)
    with SendSpans(name := check_queue_name(name), None) as spans:
        outbox_id, message = encode_row(codec, body, spans.start(options), kind)
        fetch(tx, to_insert(name, message))
    spans.end(None)
    return outbox_id


async def asend(
    tx: AsyncTransaction, queue: str | QueueRef[Body], body: Body, **options: Unpack[MessageOptions]
) -> str:
    """Like `send`, for asyncio."""
    name, codec, kind = split_target(queue)
    with SendSpans(name := check_queue_name(name), None) as spans:
        outbox_id, message = encode_row(codec, body, spans.start(options), kind)
        await afetch(tx, to_insert(name, message))
    spans.end(None)
    return outbox_id


def abort(tx: Transaction, queue: str | QueueRef[Any], **options: Unpack[AbortOptions]) -> None:
    """Like `Queue.abort`, but commits with the transaction of `tx`, and is repeated after a restore of the cluster.

    Name the message by the `outbox_id` that `send` has returned, or by its `dedup_id`, `kind`, `key` and `tenant`.
    If it is still in the outbox, it is never delivered. While the active relay is too old to send aborts, the call
    raises `upgrade_required`.
    """
    check_stored(fetch(tx, to_abort(queue, options).statement))


async def aabort(tx: AsyncTransaction, queue: str | QueueRef[Any], **options: Unpack[AbortOptions]) -> None:
    """Like `abort`, for asyncio."""
    check_stored(await afetch(tx, to_abort(queue, options).statement))


def signal(
    tx: Transaction, queue: str | QueueRef[Any], name: str, value: object = None, **options: Unpack[SignalOptions]
) -> None:
    """Like `Queue.signal`, but commits with the transaction of `tx`, and is repeated after a restore of the cluster.

    Name the message as in `abort`. The call raises `upgrade_required` while the active relay is too old.
    """
    check_stored(fetch(tx, to_signal(queue, name, value, options).statement))


async def asignal(
    tx: AsyncTransaction, queue: str | QueueRef[Any], name: str, value: object = None, **options: Unpack[SignalOptions]
) -> None:
    """Like `signal`, for asyncio."""
    check_stored(await afetch(tx, to_signal(queue, name, value, options).statement))


def install(tx: Transaction) -> None:
    """Creates or migrates the schema `phxqueue`, unless another role owns it. In Alembic, pass `op.get_bind()`."""
    if not fetch(tx, Statement(FIND_FOREIGN_TABLE)):
        fetch(tx, Statement(INSTALL_SQL))


async def ainstall(tx: AsyncTransaction) -> None:
    """Like `install`, for asyncio."""
    if not await afetch(tx, Statement(FIND_FOREIGN_TABLE)):
        await afetch(tx, Statement(INSTALL_SQL))
