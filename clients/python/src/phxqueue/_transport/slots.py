"""Limits the requests that a client has in progress, because each needs a connection. It runs on the I/O thread."""

import asyncio
import contextlib
from collections import OrderedDict
from collections.abc import AsyncGenerator

from .._io import any_done, now, wake

# Together they stay below the 256 open files that macOS allows by default, unless attempts overlap.
_SENDS_MAX = 32
_SETTLEMENTS_MAX = 32
_STEPS_MAX = 32
_OTHERS_MAX = 64
_POLLS_MAX = 64
# The pause before a check: the shortest, and its growth with each waiting caller, which limits the servers' load.
_CHECK_S_MIN = 0.05
_CHECK_S_PER_CALLER = 0.005
_STEP_ROUTES = ("steps", "step-failures", "running-steps", "spawn", "suspend", "continue", "undo")


class Slots:
    """A semaphore that serves its callers in order."""

    def __init__(self, count: int) -> None:
        self._free = count
        self.waiters: OrderedDict[asyncio.Future[None], None] = OrderedDict()

    async def take(self, limit_s: float) -> bool:
        """Waits at most `limit_s` for a slot, and returns whether the caller has got one."""
        if self._free:
            self._free -= 1
            return True
        waiter: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self.waiters[waiter] = None
        try:
            return await any_done(limit_s, waiter)
        except asyncio.CancelledError:
            if waiter.done():
                self.release()
            raise
        finally:
            self.waiters.pop(waiter, None)

    def release(self) -> None:
        """Passes a slot to the next caller."""
        if self.waiters:
            wake(self.waiters.popitem(last=False)[0])
        else:
            self._free += 1


class RequestSlots:
    """Each kind of request has its own slots, so that no other kind can hold it up."""

    def __init__(self) -> None:
        self._others, self._polls = Slots(_OTHERS_MAX), Slots(_POLLS_MAX)
        settlements = dict.fromkeys(("ack", "nack", "extend", "release"), Slots(_SETTLEMENTS_MAX))
        steps = dict.fromkeys(_STEP_ROUTES, Slots(_STEPS_MAX))
        self._by_route = {"messages": Slots(_SENDS_MAX), **settlements, **steps}

    def of(self, method: str, path: str) -> Slots:
        """Returns the slots of a request that is not a long poll."""
        return self._by_route.get(path.rpartition("/")[2], self._others) if method == "POST" else self._others

    @contextlib.asynccontextmanager
    async def poll(self, until: float) -> AsyncGenerator[bool]:
        """Encloses one request of a call that waits until a time, and says whether it may be a long poll.

        Otherwise it must be a check, which the server answers at once. A caller cannot just wait for a slot, because
        its outcome may come long before those of the callers that have one.
        """
        pause_s = min(len(self._polls.waiters) * _CHECK_S_PER_CALLER, (until - now()) / 2)
        has_slot = await self._polls.take(max(_CHECK_S_MIN, pause_s))
        try:
            yield has_slot
        finally:
            if has_slot:
                self._polls.release()
