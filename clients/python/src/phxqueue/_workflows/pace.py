"""Tells when a handler has run as far as it can, so that it may get the outcome of its next step."""

import asyncio
import threading
import weakref
from collections.abc import Callable
from typing import Protocol

from .._io import IoThread, mailbox_of, now
from .._working.runners import is_runner_thread

# The most turns of an event loop that a handler gets to run until it blocks. Only a busy loop needs all of them.
_TURNS_MAX = 30
# Nothing shows that a thread has blocked, so a handler with several threads gets this long, up to this often in a run.
_PAUSE_S = 0.02
_PAUSES_MAX = 100

# By event loop: how many of its ready callbacks only wait for it to become idle.
_watches: weakref.WeakKeyDictionary[asyncio.AbstractEventLoop, int] = weakref.WeakKeyDictionary()


class Pace(Protocol):
    """Calls a function when the handler is blocked. Any thread may call the methods."""

    def block(self, *, is_nested: bool) -> None:
        """Notes that the caller is about to wait for its step."""

    def wake(self) -> None:
        """Asks for a call of the function."""


class LoopPace:
    """An async handler is blocked once its event loop has no ready callback."""

    def __init__(
        self,
        advance: Callable[[], None],
        find_loop: Callable[[], asyncio.AbstractEventLoop | None],
        is_handler_task: Callable[[], bool],
    ) -> None:
        self._advance = advance
        self._find_loop = find_loop
        self._is_handler_task = is_handler_task
        # The loops that this object watches, each with the turns that are left.
        self._turns: dict[asyncio.AbstractEventLoop, int] = {}

    def block(self, *, is_nested: bool) -> None:
        # Another task may have been started eagerly, so that the code which has created it is still running.
        if self._is_handler_task() and _is_idle(asyncio.get_running_loop()):
            self._advance()
        else:
            self.wake()

    def wake(self) -> None:
        loop = self._find_loop()
        if loop is not None and loop is asyncio._get_running_loop():
            self._watch(loop)
        elif loop is None or not loop.is_running() or not mailbox_of(loop).post(self._watch, loop):
            self._advance()

    def _watch(self, loop: asyncio.AbstractEventLoop) -> None:
        if loop not in self._turns:
            self._check_later(loop)
        self._turns[loop] = _TURNS_MAX

    def _check_later(self, loop: asyncio.AbstractEventLoop) -> None:
        _watches[loop] = _watches.get(loop, 0) + 1
        loop.call_soon(self._check, loop)

    def _check(self, loop: asyncio.AbstractEventLoop) -> None:
        _watches[loop] -= 1
        self._turns[loop] -= 1
        if self._turns[loop] > 0 and not _is_idle(loop):
            self._check_later(loop)
        else:
            del self._turns[loop]
            self._advance()


class ThreadPace:
    """A blocking handler is blocked once it waits for a step, unless other threads call its steps too."""

    def __init__(self, advance: Callable[[], None], io: IoThread, *, has_worker: bool) -> None:
        self._advance = advance
        self._io = io
        self._has_worker = has_worker
        self._first_thread: int | None = None
        self._has_threads = False
        self._pauses = 0
        self._due = 0.0
        self._timer: asyncio.TimerHandle | None = None

    def block(self, *, is_nested: bool) -> None:
        if not is_nested:
            self._first_thread = self._first_thread or threading.get_ident()
            self._has_threads |= self._first_thread != threading.get_ident()
            self._has_threads |= self._has_worker and not is_runner_thread()
        self.wake()

    def wake(self) -> None:
        if self._has_threads and self._pauses < _PAUSES_MAX:
            self._due = now() + _PAUSE_S
            self._io.post(self._watch)
        else:
            self._advance()

    def _watch(self) -> None:
        self._timer = self._timer or self._io.loop.call_at(self._due, self._check)

    def _check(self) -> None:
        self._timer = None
        if now() < self._due:
            self._watch()
        else:
            self._pauses += 1
            self._advance()


def _is_idle(loop: asyncio.AbstractEventLoop) -> bool:
    """asyncio has no public form of its ready callbacks. Another loop, such as uvloop, always gets all its turns."""
    ready = getattr(loop, "_ready", None)
    return ready is not None and len(ready) <= _watches.get(loop, 0)
