"""The timers of leases and handlers. Most are cancelled, so messages share them."""

import asyncio
import math
from collections.abc import Callable
from typing import Generic, TypeVar

Member = TypeVar("Member")

# Timers that end within the same interval of this length share one timer of the event loop.
_INTERVAL_S = 0.02
# A shorter timer is exact.
_SHARED_S_MIN = 10 * _INTERVAL_S

_Key = tuple[asyncio.AbstractEventLoop, float]
_groups: dict[_Key, tuple[asyncio.TimerHandle, dict["RoughTimer", None]]] = {}


class RoughTimer:
    """Calls a function on the running event loop after a delay, or up to 20 ms earlier."""

    __slots__ = ("_callback", "_key", "_members")

    def __init__(self, delay_s: float, callback: Callable[[], object]) -> None:
        loop = asyncio.get_running_loop()
        due = loop.time() + delay_s
        if delay_s >= _SHARED_S_MIN:
            due = math.floor(due / _INTERVAL_S) * _INTERVAL_S
        self._callback = callback
        self._key = key = (loop, due)
        if (group := _groups.get(key)) is None:
            group = _groups[key] = (loop.call_at(due, _fire, key), {})
        self._members = group[1]
        self._members[self] = None

    def cancel(self) -> None:
        """Does nothing more if the function has been called."""
        self._callback = _nothing
        if self in self._members:
            del self._members[self]
            if not self._members:
                _groups.pop(self._key)[0].cancel()

    def _run(self) -> None:
        self._callback()


class SharedTimer(Generic[Member]):
    """Calls a function for each of its members after a delay. A member needs no object of its own."""

    def __init__(self, delay_s: float, callback: Callable[[Member], object]) -> None:
        # The timer takes members until it has fired, or its last one has left.
        self.is_open = True
        self.members: dict[Member, None] = {}
        self._callback = callback
        self._timer = RoughTimer(delay_s, self._run)

    def discard(self, member: Member) -> None:
        """Cancels the call for one member."""
        self.members.pop(member, None)
        if not self.members:
            self.is_open = False
            self._timer.cancel()

    def _run(self) -> None:
        self.is_open = False
        loop = asyncio.get_running_loop()
        for member in self.members:
            loop.call_soon(self._run_for, member)

    def _run_for(self, member: Member) -> None:
        if member in self.members:
            self.discard(member)
            self._callback(member)


def _nothing() -> None:
    pass


def _fire(key: _Key) -> None:
    members = _groups.pop(key)[1]
    for timer in members:
        # A function that fails must not keep the others from running.
        key[0].call_soon(timer._run)
    members.clear()
