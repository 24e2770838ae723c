"""The I/O thread, on whose event loop all clients of a process make their requests and extend their leases.

No handler runs on this thread, so a handler that blocks cannot stop an extension.
"""

import asyncio
import contextlib
import contextvars
import functools
import math
import os
import random
import selectors
import socket
import threading
import time
from collections import deque
from collections.abc import Callable, Coroutine, Iterator
from concurrent.futures import Future, InvalidStateError
from typing import Any, Generic, TypeVar

from ._errors import closed_error
from ._greenlets import confine_to_greenlet
from ._platform import new_selector

Result = TypeVar("Result")
Item = TypeVar("Item")

# A timer that fires later than this shows that the process has stalled.
_STALL_S_MIN = 0.1
# How much longer a time limit lasts if it passed while the process was stalled.
_STALL_GRACE_S = 2.0
# The most threads that look up host names at once.
_LOOKUPS_MAX = 32

# Tools that freeze time in tests replace `time.monotonic` and its copies in modules, but not this clock or a wrapper.
now: Callable[[], float] = (
    functools.partial(time.clock_gettime, time.CLOCK_MONOTONIC)
    if hasattr(time, "clock_gettime")
    else functools.partial(time.monotonic)
)
# The shared generator is the application's, which may have seeded it. `SystemRandom` makes a system call each time.
jitter = random.Random()
_IF_STILL_LOCKED = contextlib.suppress(RuntimeError)


class Channel(Generic[Item]):
    """Passes items to threads. gevent may patch `queue.SimpleQueue` for greenlets although the threads stay real.

    `put` waits for no lock, because a finalizer may call it in the middle of another call on the same thread.
    """

    def __init__(self) -> None:
        self._items: deque[Item] = deque()
        # While this lock is free, there may be items.
        self._empty = threading.Lock()

    def put(self, item: Item) -> None:
        self._items.append(item)
        self._wake_one()

    def get(self) -> Item:
        # A thread that is already running takes the next item at once, which saves a switch of threads.
        while True:
            try:
                item = self._items.popleft()
            except IndexError:
                self._empty.acquire()
            else:
                if self._items:
                    self._wake_one()
                return item

    def _wake_one(self) -> None:
        if self._empty.locked():
            with _IF_STILL_LOCKED:
                self._empty.release()


class Mailbox:
    """Passes calls from any thread to an event loop, in order. A burst of calls wakes the loop only once."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self._calls: deque[tuple[Any, ...]] = deque()
        self._is_awake = False

    def post(self, function: Callable[..., object], *args: object) -> bool:
        """Schedules a call. Returns False if the loop is closed."""
        self._calls.append((function, *args))
        try:
            if not self._is_awake:
                self._is_awake = True
                self._loop.call_soon_threadsafe(self._deliver, context=contextvars.Context())
        except RuntimeError:
            self._calls.clear()
        except BaseException:
            # After a KeyboardInterrupt, the next call must wake the loop.
            self._is_awake = False
            raise
        return not self._loop.is_closed()

    def _deliver(self) -> None:
        self._is_awake = False
        try:
            for _ in range(len(self._calls)):
                call = self._calls.popleft()
                call[0](*call[1:])
        except BaseException:
            # The loop reports the error, and the remaining calls follow in its next turn.
            self._loop.call_soon(self._deliver)
            raise


mailbox_of = functools.lru_cache(maxsize=16)(Mailbox)
"""Returns the mailbox of an application's event loop."""


_is_creating_loop = contextvars.ContextVar("phxqueue_is_creating_loop", default=False)


class _Loop(asyncio.SelectorEventLoop):
    _selector: selectors.BaseSelector

    def __init__(self) -> None:
        self._lookups = asyncio.Semaphore(_LOOKUPS_MAX)
        # asyncio logs here, and a logging handler that uses the client would create another loop.
        token = _is_creating_loop.set(True)
        try:
            super().__init__(new_selector())
        finally:
            _is_creating_loop.reset(token)

    def serve(self) -> None:
        # The poll object of gevent works just in the real thread that has created it.
        first, self._selector = self._selector, new_selector()
        for key in first.get_map().values():
            self._selector.register(key.fileobj, key.events, key.data)
        first.close()
        confine_to_greenlet(self, self._selector)
        self.run_forever()

    def time(self) -> float:
        return now()

    async def getaddrinfo(self, host: Any, port: Any, **options: Any) -> Any:
        """Uses no thread pool, which refuses work once the main thread has ended, and which gevent can break."""
        found: Future[Any] = Future()

        def look_up() -> None:
            try:
                complete(found, socket.getaddrinfo(host, port, **options))
            except Exception as error:
                complete(found, None, error)
            finally:
                self.call_soon_threadsafe(self._lookups.release)

        await self._lookups.acquire()
        try:
            threading.Thread(target=look_up, name="phxqueue-lookup", daemon=True).start()
        except RuntimeError:
            # Python starts no thread while it exits.
            look_up()
        return await asyncio.wrap_future(found)


def is_io_work() -> bool:
    """Whether the caller runs on the I/O thread or is creating it, so that it cannot wait for that thread."""
    return _is_creating_loop.get() or isinstance(asyncio._get_running_loop(), _Loop)


class IoThread:
    """The thread of one process. Only its methods `post` and `submit` may be called from other threads."""

    def __init__(self) -> None:
        self.pid = os.getpid()
        self.loop = _Loop()
        self.post = Mailbox(self.loop).post

    def submit(self, start: Callable[[], "asyncio.Future[Result]"], *, cancellable: bool = False) -> Future[Result]:
        """Calls `start` on this thread, and returns the outcome of the task that it returns."""
        future: Future[Result] = Future()

        def finish(task: "asyncio.Future[Result]") -> None:
            error = closed_error() if task.cancelled() else task.exception()
            complete(future, task.result() if error is None else None, error)

        def begin() -> None:
            try:
                task = start()
            except Exception as error:
                return complete(future, None, error)
            task.add_done_callback(finish)
            if cancellable:
                future.add_done_callback(lambda ended: ended.cancelled() and self.post(task.cancel))

        self.post(begin)
        return future


_threads: dict[int, IoThread] = {}
# An event loop refers to its tasks only weakly.
_tasks: set["asyncio.Task[Any]"] = set()


def io_thread() -> IoThread:
    """Returns the I/O thread of this process. A forked process starts its own."""
    thread = _threads.get(os.getpid())
    if thread is None:
        # A lock would not do, because a fork can copy it while it is held.
        new = IoThread()
        thread = _threads.setdefault(new.pid, new)
        if thread is new:
            threading.Thread(target=new.loop.serve, name="phxqueue-io", daemon=True).start()
        else:
            new.loop.close()
    return thread


if hasattr(os, "register_at_fork"):
    # A child may get the id of an ancestor that has ended.
    os.register_at_fork(after_in_child=_threads.clear)
    os.register_at_fork(after_in_child=jitter.seed)


def spawn(coroutine: Coroutine[Any, Any, Result]) -> "asyncio.Task[Result]":
    """Starts a task that runs to its end even if nobody awaits it."""
    task = asyncio.create_task(coroutine)
    _tasks.add(task)
    task.add_done_callback(_tasks.discard)
    return task


def complete(future: Future[Any], result: object, error: BaseException | None = None) -> None:
    """Passes an outcome to a caller, unless the caller has stopped waiting."""
    with contextlib.suppress(InvalidStateError):
        if error is None:
            future.set_result(result)
        else:
            future.set_exception(error)


def wake(waiter: "asyncio.Future[None]") -> None:
    """Resolves a future, unless it is done."""
    if not waiter.done():
        waiter.set_result(None)


async def any_done(limit_s: float, *futures: "asyncio.Future[Any]") -> bool:
    """Waits at most `limit_s` for one of the futures, and returns whether one is done. It cancels none of them."""
    due = now() + limit_s
    is_done = await _wait(limit_s, futures)
    return is_done or await outlast_stall(due, limit_s, *futures)


async def outlast_stall(due: float, limit_s: float, *futures: "asyncio.Future[Any]") -> bool:
    """Prolongs a limit of `limit_s` that was to end at `due`, if the process has stalled. See `any_done`."""
    # A process that was frozen runs its timers before it has read the replies that wait in its sockets.
    return limit_s > 0 and now() - due > _STALL_S_MIN and await _wait(min(limit_s, _STALL_GRACE_S), futures)


async def _wait(limit_s: float, futures: "tuple[asyncio.Future[Any], ...]") -> bool:
    """Costs half as much as `asyncio.wait`."""
    loop = asyncio.get_running_loop()
    waiter: asyncio.Future[None] = loop.create_future()

    def end(_: object = None) -> None:
        wake(waiter)

    timer = None if limit_s == math.inf else loop.call_later(limit_s, end)
    for future in futures:
        future.add_done_callback(end)
    try:
        await waiter
    finally:
        is_done = False
        for future in futures:
            future.remove_done_callback(end)
            is_done |= future.done()
        if timer is not None:
            timer.cancel()
    return is_done


class Changes:
    """A condition variable for the tasks of the I/O thread."""

    def __init__(self) -> None:
        self._waiters: dict[asyncio.Future[None], None] = {}

    def notify(self) -> None:
        """Makes the waiting tasks check their conditions."""
        if self._waiters:
            waiters, self._waiters = self._waiters, {}
            for waiter in waiters:
                wake(waiter)

    async def until(self, holds: Callable[[], object], limit_s: float = math.inf) -> bool:
        """Waits at most `limit_s` for a condition, and returns whether it holds."""
        due = now() + limit_s
        while not (is_true := bool(holds())) and now() < due:
            waiter: asyncio.Future[None] = asyncio.get_running_loop().create_future()
            self._waiters[waiter] = None
            try:
                await (waiter if due == math.inf else any_done(due - now(), waiter))
            finally:
                self._waiters.pop(waiter, None)
        return is_true


def backoff(first_s: float = 0.05, longest_s: float = 1.0) -> Iterator[float]:
    """Yields pauses that double, each with up to 50 % of jitter, so that clients do not retry together."""
    while True:
        yield first_s * jitter.uniform(1, 1.5)
        first_s = min(2 * first_s, longest_s)
