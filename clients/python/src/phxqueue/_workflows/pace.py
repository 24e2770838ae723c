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

    def block(self, *, is_nested: bool) -> None:
        loop = asyncio.get_running_loop()
        # Another task may have been started eagerly, so that the code which has created it is still running.
        if self._is_handler_task() and _is_idle(loop, own_callbacks=int(id(loop) in _watches)):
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
        (_watches.get(id(loop)) or _IdleWatch(loop)).add(self._advance)


class _IdleWatch:
    """Calls functions once an event loop is idle. All handlers share it, or they would keep the loop busy in turn."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self._turn = 0
        # The functions, each with the last turn that it waits for.
        self._waiting: dict[Callable[[], None], int] = {}
        loop.call_soon(self._check)
        _watches[id(loop)] = self

    def add(self, function: Callable[[], None]) -> None:
        self._waiting[function] = self._turn + _TURNS_MAX

    def _check(self) -> None:
        self._turn += 1
        is_idle = _is_idle(self._loop, own_callbacks=0)
        try:
            for function in [each for each, last_turn in self._waiting.items() if is_idle or last_turn <= self._turn]:
                del self._waiting[function]
                function()
        finally:
            if self._waiting:
                self._loop.call_soon(self._check)
            else:
                del _watches[id(self._loop)]


# By the id of its event loop. Only the loop's callback keeps a watch alive, so a closed loop leaves nothing behind.
_watches: weakref.WeakValueDictionary[int, _IdleWatch] = weakref.WeakValueDictionary()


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


def _is_idle(loop: asyncio.AbstractEventLoop, *, own_callbacks: int) -> bool:
    """asyncio has no public form of its ready callbacks. Another loop, such as uvloop, always gets all its turns."""
    ready = getattr(loop, "_ready", None)
    return ready is not None and len(ready) <= own_callbacks
