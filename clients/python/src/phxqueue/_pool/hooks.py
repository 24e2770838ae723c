"""Calls the `on_start` and `on_stop` hooks of a process, on its main thread."""

import asyncio
import contextlib
import inspect
from collections.abc import Awaitable, Sequence

from .._errors import logger
from .._handlers import Handlers, Hook, Setup
from .main_loop import MainLoop


class Hooks:
    """A plain hook runs outside the event loop, so it may block, or use Django's ORM."""

    def __init__(self, collections: Sequence[Handlers], setup: Setup, loop: MainLoop) -> None:
        self._on_start = [hook for handlers in collections for hook in handlers._on_start]
        self._on_stop = [hook for handlers in collections for hook in handlers._on_stop]
        self._setup = setup
        self._loop = loop
        self.has_stop_hooks = bool(self._on_stop)
        self.has_failed = False

    def start(self) -> None:
        """Calls the hooks in their order, until one fails."""
        for hook in self._on_start:
            if not self.has_failed:
                self._call("on_start", hook)

    def stop(self) -> None:
        """Calls all hooks, the last one first, because a later resource may depend on an earlier one."""
        for hook in reversed(self._on_stop):
            self._call("on_stop", hook)

    def _call(self, kind: str, hook: Hook) -> None:
        try:
            with (self._setup.around or contextlib.nullcontext)():
                result = hook()
            if inspect.isawaitable(result):
                self._loop.run(self._await(result))
        # A hook gets a CancelledError if it awaits a task that it has cancelled.
        except (Exception, asyncio.CancelledError):
            logger.exception("the %s hook %s has failed", kind, getattr(hook, "__name__", hook))
            self.has_failed = True

    async def _await(self, result: Awaitable[object]) -> None:
        async with (self._setup.around_async or contextlib.nullcontext)():
            await result
