"""The settlements of a worker that wait for a server, or for room for follow-ups. It runs on the I/O thread."""

import asyncio
import weakref
from collections.abc import Callable

from .._errors import FULL_CODES, PhxQueueError, Suspended
from .._io import backoff
from .lease import Lease
from .settler import Outcome

# The most acks of a worker that wait, and the most characters in their messages and follow-ups.
_ACKS_MAX = 1_000
_SIZE_MAX = 64 * 1024 * 1024

# A lock for each call of a handler in which acks wait, by the timer of that call.
_turns: weakref.WeakKeyDictionary[object, asyncio.Lock] = weakref.WeakKeyDictionary()


class WaitingAcks:
    """These messages keep their leases but take no slot, because handling the others may make room."""

    def __init__(self) -> None:
        self._sizes: dict[Lease, int] = {}
        self._size = 0

    def __len__(self) -> int:
        return len(self._sizes)

    def __contains__(self, lease: Lease) -> bool:
        return lease in self._sizes

    @property
    def is_full(self) -> bool:
        """Whether the worker must give back a further message instead of keeping it."""
        return len(self._sizes) >= _ACKS_MAX or self._size >= _SIZE_MAX

    def add(self, lease: Lease) -> None:
        """Counts a message, unless it is counted."""
        if lease not in self._sizes:
            self._sizes[lease] = len(str(lease.json)) + len(str(lease.sends))
            self._size += self._sizes[lease]

    def discard(self, lease: Lease) -> None:
        """Stops counting a message."""
        self._size -= self._sizes.pop(lease, 0)


async def ack_in_handler(
    lease: Lease, is_closing: Callable[[], bool], on_full: Callable[[PhxQueueError], object]
) -> None:
    """Sends the ack that a handler has called, and repeats it while its follow-ups have no room.

    The handler keeps its slot meanwhile, but its time stops. If the worker closes, this releases the message and raises
    `Suspended`.
    """

    async def repeat(send: Callable[[], Outcome]) -> PhxQueueError | None:
        error, timer = await send(), lease.timer
        if error is None or error.code not in FULL_CODES or timer is None:
            return error
        on_full(error)
        # The acks of a batch take turns, so that the follow-ups of a key keep their order.
        turn = _turns.setdefault(timer, asyncio.Lock())
        pauses = backoff(0.02)
        async with turn:
            timer.pause()
            while not is_closing() and (error := await send()) is not None and error.code in FULL_CODES:
                await asyncio.sleep(next(pauses))
            timer.restart()
        return error

    try:
        await lease.settle(repeat)
    except PhxQueueError as error:
        if error.code not in FULL_CODES or not is_closing() or lease.choose("release") != "release":
            raise
        lease.is_given_back = True
        await lease.settle()
        raise Suspended from error
