"""Serves the statuses of a message to a browser, as server-sent events."""

import asyncio
from collections.abc import AsyncGenerator, AsyncIterable, Generator, Iterable
from typing import overload

from ._bodies import GroupStatus
from ._errors import PhxQueueError, logger
from ._follow import AsyncStatuses, Statuses
from ._io import now
from ._json import to_json

EVENT_STREAM_HEADERS = {
    "Content-Type": "text/event-stream; charset=utf-8",
    # Compression and the buffers of nginx would hold events back.
    "Cache-Control": "no-cache, no-transform",
    "X-Accel-Buffering": "no",
}
"""The headers of a response that streams `to_event_stream`."""

# Proxies close a connection that has been silent for 30 to 60 s, and some servers notice a closed one only by writing.
_HEARTBEAT = b":\n\n"
_HEARTBEAT_S_MIN = 5.0
_PLAIN_FIELDS = ("state", "attempts", "waiting_for", "running_step", "waiting_step", "children", "outcome")


@overload
def to_event_stream(statuses: AsyncIterable[GroupStatus]) -> AsyncGenerator[bytes, None]: ...
@overload
def to_event_stream(statuses: Iterable[GroupStatus]) -> Generator[bytes, None, None]: ...
def to_event_stream(statuses: AsyncIterable[GroupStatus] | Iterable[GroupStatus]) -> object:
    """Turns the statuses of `Queue.follow` into the content of a streaming response, for an `EventSource`.

    Each event has the JSON of a status's `state`, `attempts`, `waiting_for`, `progress`, `running_step`,
    `waiting_step`, `children`, `outcome` and `result`, and no texts of errors. If following fails, the last event has
    only `error`, with a code such as `message_not_found`. Give the response `EVENT_STREAM_HEADERS`.
    """
    if isinstance(statuses, AsyncIterable):
        return _await_events(statuses)
    if isinstance(statuses, Iterable):
        return _block_on_events(statuses)
    raise TypeError(f"to_event_stream needs the statuses of queue.follow(id), not {statuses!r}")


def _block_on_events(statuses: Iterable[GroupStatus]) -> Generator[bytes, None, None]:
    encoder, iterator = _Encoder(), iter(statuses)
    # The wait of any other iterator cannot be interrupted for a heartbeat.
    poll = iterator.poll if isinstance(iterator, Statuses) else iterator.__next__
    try:
        while True:
            if event := encoder.encode(poll()):
                yield event
    except StopIteration:
        pass
    except Exception as error:
        yield _to_failure(error)
    finally:
        if isinstance(iterator, Generator):
            iterator.close()


async def _await_events(statuses: AsyncIterable[GroupStatus]) -> AsyncGenerator[bytes, None]:
    encoder, iterator = _Encoder(), aiter(statuses)
    # The wait of an application's own iterator, which continues during a heartbeat.
    waiting: asyncio.Future[GroupStatus] | None = None

    async def poll() -> GroupStatus | None:
        nonlocal waiting
        if isinstance(iterator, AsyncStatuses):
            return await iterator.poll()
        waiting = waiting or asyncio.ensure_future(anext(iterator))
        await asyncio.wait([waiting], timeout=2 * _HEARTBEAT_S_MIN)
        if not waiting.done():
            return None
        ended, waiting = waiting, None
        return ended.result()

    try:
        while True:
            if event := encoder.encode(await poll()):
                yield event
    except StopAsyncIteration:
        pass
    except Exception as error:
        yield _to_failure(error)
    finally:
        if waiting is not None:
            waiting.cancel()
            await asyncio.gather(waiting, return_exceptions=True)
        if isinstance(iterator, AsyncGenerator):
            await iterator.aclose()


class _Encoder:
    """Makes the events of one response."""

    def __init__(self) -> None:
        self._written_at = now()

    def encode(self, status: GroupStatus | None) -> bytes:
        """Without a status, it returns a heartbeat, or nothing if none is due."""
        if status is None and now() - self._written_at < _HEARTBEAT_S_MIN:
            return b""
        self._written_at = now()
        return _HEARTBEAT if status is None else _to_event(_public_part_of(GroupStatus(status)))


def _public_part_of(status: GroupStatus) -> dict[str, object]:
    # JSON has no bytes, so a binary result stays encoded.
    part = {name: status[name] for name in (*_PLAIN_FIELDS, "result_base64") if name in status}
    return part | {name: getattr(status, name) for name in ("progress", "result") if name in status}


def _to_failure(error: Exception) -> bytes:
    if isinstance(error, PhxQueueError):
        return _to_event({"error": error.code})
    logger.warning("cannot serve the statuses of a message", exc_info=error)
    return _to_event({"error": "internal"})


def _to_event(data: object) -> bytes:
    """JSON has no raw line breaks, so no value can end its event or begin another one."""
    return b"data: %b\n\n" % to_json(data)
