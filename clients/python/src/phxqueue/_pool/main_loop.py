"""The event loop of a process's main thread, which its async handlers and hooks share."""

import asyncio
import concurrent.futures
from collections.abc import Awaitable
from concurrent.futures import Future

from .._calls import wait_on
from .._io import complete


class MainLoop:
    """Like `asyncio.Runner`, which Python 3.10 lacks.

    The loop exists only once it is needed, because under gevent every blocking handler would see it as its own.
    """

    def __init__(self) -> None:
        self._loop: asyncio.AbstractEventLoop | None = None

    def run(self, work: Awaitable[object]) -> None:
        """Runs the loop until `work` has ended. Other tasks continue in the next call."""
        self._loop = self._loop or asyncio.new_event_loop()
        asyncio.set_event_loop(self._loop)
        self._loop.run_until_complete(work)

    def wait(self, *futures: Future[None]) -> None:
        """Waits for one of the futures, and runs the loop meanwhile if there is one."""
        if self._loop is None:
            concurrent.futures.wait(futures, return_when=concurrent.futures.FIRST_COMPLETED)
            return
        # Unlike the given futures, this one may be cancelled.
        first: Future[None] = Future()
        for future in futures:
            future.add_done_callback(lambda _: complete(first, None))
        self.run(wait_on(first))

    def close(self) -> None:
        """Cancels the remaining tasks, and waits for them."""
        loop, self._loop = self._loop, None
        if loop is None:
            return
        try:
            if tasks := asyncio.all_tasks(loop):
                for task in tasks:
                    task.cancel()
                loop.run_until_complete(asyncio.wait(tasks))
            loop.run_until_complete(loop.shutdown_asyncgens())
            loop.run_until_complete(loop.shutdown_default_executor())
        finally:
            asyncio.set_event_loop(None)
            loop.close()
