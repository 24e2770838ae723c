"""Timers for each message. Most are cancelled, and those of the event loop would be a sixth of a message's cost."""

import asyncio
import math
from collections.abc import Callable

# Timers that end within the same interval of this length share one timer of the event loop.
_INTERVAL_S = 0.02
# A shorter timer is exact.
_SHARED_S_MIN = 10 * _INTERVAL_S

_Key = tuple[asyncio.AbstractEventLoop, float]
_groups: dict[_Key, tuple[asyncio.TimerHandle, dict["RoughTimer", None]]] = {}


class RoughTimer:
    """Calls a function on the running event loop after a delay, or up to 20 ms earlier."""

    __slots__ = ("_callback", "_key", "_members", "is_cancelled")

    def __init__(self, delay_s: float, callback: Callable[[], object]) -> None:
        loop = asyncio.get_running_loop()
        due = loop.time() + delay_s
        if delay_s >= _SHARED_S_MIN:
            due = math.floor(due / _INTERVAL_S) * _INTERVAL_S
        self.is_cancelled = False
        self._callback = callback
        self._key = key = (loop, due)
        if (group := _groups.get(key)) is None:
            group = _groups[key] = (loop.call_at(due, _fire, key), {})
        self._members = group[1]
        self._members[self] = None

    def cancel(self) -> None:
        """Does nothing more if the function has been called."""
        self.is_cancelled, self._callback = True, _nothing
        if self in self._members:
            del self._members[self]
            if not self._members:
                _groups.pop(self._key)[0].cancel()

    def _run(self) -> None:
        self._callback()


def _nothing() -> None:
    pass


def _fire(key: _Key) -> None:
    members = _groups.pop(key)[1]
    for timer in members:
        # A function that fails must not keep the others from running.
        key[0].call_soon(timer._run)
    members.clear()
