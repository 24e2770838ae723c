"""Claims, sends, aborts and signals messages in the application's PostgreSQL, with SQLAlchemy, psycopg or asyncpg.

    def book(session: Session) -> None:
        session.add(Booking(cents=message.body["cents"]))
        phxqueue.postgres.send(session, "receipts", message.body)

    phxqueue.postgres.claim(sessionmaker(engine), message, work=book)

docs/reference/python.md has the rules.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from datetime import timedelta
from typing import TYPE_CHECKING, Any, TypeVar, overload

from .._bodies import Body, MessageOptions
from .._delivery import QueueRef, split_target
from .._errors import argument_error
from .._tracing import SendSpans
from .._working.message import BaseMessage
from ._blocks import to_block
from ._claims import ClaimWithoutWork
from ._controls import AbortOptions, SignalOptions, check_stored, to_abort, to_signal
from ._handles import ASYNCPG_CONNECTIONS, AsyncTransaction, Transaction, afetch, fetch, is_a
from ._pools import AsyncDatabase, Database, to_own_block
from ._rows import check_queue_name, encode_row, to_insert
from ._statements import FIND_FOREIGN_TABLE, INSTALL_SQL, Statement
from ._work import NO_WORK, Block, WorkClaim

if TYPE_CHECKING:
    from typing_extensions import Unpack

__all__ = [
    "INSTALL_SQL",
    "AsyncDatabase",
    "AsyncTransaction",
    "Database",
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

_Tx = TypeVar("_Tx")
_Handle = TypeVar("_Handle", bound=Transaction)
_AsyncHandle = TypeVar("_AsyncHandle", bound=AsyncTransaction)


@overload
def claim(
    tx: Transaction,
    message: BaseMessage[Any],
    name: str | None = None,
    *,
    work: Callable[[], object] = ...,
    keep_ms: int | timedelta | None = None,
) -> bool: ...
@overload
def claim(
    tx: _Handle,
    message: BaseMessage[Any],
    name: str | None = None,
    *,
    work: Callable[[_Handle], object],
    keep_ms: int | timedelta | None = None,
) -> bool: ...
@overload
def claim(
    tx: Database[_Tx],
    message: BaseMessage[Any],
    name: str | None = None,
    *,
    work: Callable[[_Tx], object],
    keep_ms: int | timedelta | None = None,
    transaction: Mapping[str, object] | None = None,
) -> bool: ...
def claim(
    tx: object,
    message: BaseMessage[Any],
    name: str | None = None,
    *,
    work: Callable[..., object] = NO_WORK,
    keep_ms: int | timedelta | None = None,
    transaction: Mapping[str, object] | None = None,
) -> bool:
    """Calls `work` in a transaction, unless a committed one has claimed the message. Returns whether it did.

    The first argument is a `sessionmaker` or `Engine` of SQLAlchemy, or a `ConnectionPool` of psycopg. `work` gets a
    session or connection from it, and must not commit. The call returns after the commit. It raises `rolled_back` if
    the writes cannot commit with the claim, and `suspended` if the message is given back.

    `name` tells two pieces of work for one message apart. Inside a step, the claim is that step's. It is kept for
    `keep_ms`, by default 14 days. `transaction` has the library's options, such as `isolation_level`.

    An older form takes a session or connection, and commits with the transaction block that is open there. Deprecated:
    a call without `work` only records the message in that transaction, and cannot detect every loss of the writes that
    follow. Pass those writes as `work` instead.
    """
    block = _find_own_block(tx, work, transaction, is_async=False)
    if work is not NO_WORK:
        return WorkClaim(message, name, keep_ms, work).run_blocking(block or to_block(tx, is_async=False))
    call = ClaimWithoutWork(message, name, keep_ms)
    with call.recording():
        return call.conclude(fetch(tx, call.statement) is not None)


@overload
async def aclaim(
    tx: AsyncTransaction,
    message: BaseMessage[Any],
    name: str | None = None,
    *,
    work: Callable[[], object] = ...,
    keep_ms: int | timedelta | None = None,
) -> bool: ...
@overload
async def aclaim(
    tx: _AsyncHandle,
    message: BaseMessage[Any],
    name: str | None = None,
    *,
    work: Callable[[_AsyncHandle], object],
    keep_ms: int | timedelta | None = None,
) -> bool: ...
@overload
async def aclaim(
    tx: AsyncDatabase[_Tx],
    message: BaseMessage[Any],
    name: str | None = None,
    *,
    work: Callable[[_Tx], object],
    keep_ms: int | timedelta | None = None,
    transaction: Mapping[str, object] | None = None,
) -> bool: ...
async def aclaim(
    tx: object,
    message: BaseMessage[Any],
    name: str | None = None,
    *,
    work: Callable[..., object] = NO_WORK,
    keep_ms: int | timedelta | None = None,
    transaction: Mapping[str, object] | None = None,
) -> bool:
    """Like `claim`, for asyncio. `work` may be async.

    The first argument is an `async_sessionmaker` or `AsyncEngine` of SQLAlchemy, an `AsyncConnectionPool` of psycopg,
    or a `Pool` of asyncpg.

    Deprecated: a call without `work`, as with `claim`. Pass your writes as `work` instead.
    """
    block = _find_own_block(tx, work, transaction, is_async=True)
    if work is not NO_WORK:
        return await WorkClaim(message, name, keep_ms, work).run(block or to_block(tx, is_async=True))
    call = ClaimWithoutWork(message, name, keep_ms)
    with call.recording():
        return call.conclude(await afetch(tx, call.statement) is not None)


def _find_own_block(tx: object, work: object, options: Mapping[str, object] | None, *, is_async: bool) -> Block | None:
    """Returns the block of a claim that owns its transaction, or None for the older forms."""
    if is_a(tx, *ASYNCPG_CONNECTIONS):
        raise argument_error("a claim takes the pool of asyncpg, and not a connection: await aclaim with the pool")
    block = to_own_block(tx, options, is_async=is_async)
    if block is not None and work is NO_WORK:
        problem = f"a claim needs work, or else a session or connection, not {type(tx).__name__}"
        raise argument_error(f"{problem}: pass its writes as work=lambda tx: ...")
    return block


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
