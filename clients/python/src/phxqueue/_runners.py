"""The two places where handlers run: threads, or the application's event loop."""

import asyncio
import inspect
import signal
import threading
from collections.abc import Callable, Coroutine, Generator
from contextlib import AbstractAsyncContextManager, AbstractContextManager
from contextvars import Context, ContextVar
from typing import Any, Protocol

from ._errors import logger
from ._io import Channel, mailbox_of

Call = Callable[[], Any]
Done = Callable[[Any, BaseException | None], object]
Around = Callable[[], AbstractContextManager[object]]
AroundAsync = Callable[[], AbstractAsyncContextManager[object]]

NOT_BLOCKING = "the function is async or a generator, so it would never run: use connect_async() for async handlers"
NOT_CALLED = "the function is a generator, so it would never run"
NEEDS_LOOP = object()

_thread = threading.local()
# Tells whether the call that has created this context is still running.
_is_running: ContextVar[Callable[[], bool]] = ContextVar("phxqueue_is_running", default=lambda: False)


class Abandoned(Exception):
    """The handler has not run to its end, through no fault of its message."""


class Finally:
    """Calls a function at the end of a `with` around an application's code.

    `contextlib.contextmanager` assigns to an error's `__traceback__`, which fails if the error is a frozen dataclass.
    """

    def __init__(self, on_exit: Callable[[], object]) -> None:
        self._on_exit = on_exit

    def __enter__(self) -> None:
        pass

    def __exit__(self, *_: object) -> None:
        self._on_exit()


class Runner(Protocol):
    """Runs an application's functions for one worker. The I/O thread calls `start` and `close`."""

    def start(self, call: Call, done: Done, context: Context) -> Callable[[], object] | None:
        """Starts `call`, and later passes its result or error to `done`. It may return a function that cancels it."""

    def close(self) -> None:
        """Frees the runner's resources."""


MakeRunner = Callable[[Callable[[], object]], Runner]
"""Runs on the thread that calls `work`. The runner calls the argument if it can run no more functions."""


class ThreadRunner:
    """A pool of daemon threads. With a ThreadPoolExecutor, a handler that hangs would keep the program from exiting."""

    def __init__(self, on_loop_end: Callable[[], object], around: Around | None = None) -> None:
        self._around = around
        self._jobs: Channel[tuple[Call, Done] | None] = Channel()
        # One entry for each idle thread. The I/O thread must not wait for a semaphore whose holder runs a finalizer.
        self._idle: list[None] = []
        self._threads = 0

    def start(self, call: Call, done: Done, context: Context) -> None:
        if self._idle:
            self._idle.pop()
        else:
            try:
                threading.Thread(target=self._serve, name="phxqueue-handler", daemon=True).start()
            except RuntimeError as error:
                done(None, error)
                return
            self._threads += 1
        self._jobs.put((lambda: context.run(self._call, call), done))

    def close(self) -> None:
        for _ in range(self._threads):
            self._jobs.put(None)

    def _call(self, call: Call) -> Any:
        is_running = True
        _is_running.set(lambda: is_running)
        try:
            if self._around is None:
                return block_on_call(call)
            with self._around():
                return block_on_call(call)
        finally:
            is_running = False

    def _serve(self) -> None:
        _thread.is_runner = True
        while job := self._jobs.get():
            call, done = job
            result, failure = None, None
            try:
                result = call()
            except BaseException as error:
                failure = error
            self._idle.append(None)
            try:
                done(result, failure)
            except Exception:
                # The thread counts as idle, so it must take the next call.
                logger.exception("cannot finish a call of a handler or a hook")


class LoopRunner:
    """Runs each call as a task of the event loop that has created the runner."""

    def __init__(self, on_loop_end: Callable[[], object], around: AroundAsync | None = None) -> None:
        self._around = around
        self._on_loop_end = on_loop_end
        self._loop = asyncio.get_running_loop()
        self._post = mailbox_of(self._loop).post
        self._tasks: set[asyncio.Task[Any]] = set()
        # `asyncio.run` cancels all tasks when it ends, and this task tells that from a failure of a handler.
        self._sentinel = self._loop.create_task(asyncio.Event().wait(), name="phxqueue-worker")
        self._sentinel.add_done_callback(lambda _: self._on_loop_end())

    def start(self, call: Call, done: Done, context: Context) -> Callable[[], object]:
        tasks: list[asyncio.Task[Any]] = []

        def begin() -> None:
            if self._sentinel.done():
                done(None, Abandoned())
                return
            running = await_call(call) if self._around is None else _await_inside(self._around, call)
            context.run(_is_running.set, lambda: not (tasks and tasks[0].done()))
            tasks.append(context.run(self._loop.create_task, running))
            self._tasks.add(tasks[0])
            tasks[0].add_done_callback(finish)

        def finish(task: "asyncio.Task[Any]") -> None:
            self._tasks.discard(task)
            if task.cancelled():
                done(None, Abandoned() if self._sentinel.done() else asyncio.CancelledError())
            elif isinstance(task.exception(), KeyboardInterrupt) and _gets_ctrl_c():
                done(None, Abandoned())
            else:
                # An exception may be false, such as an empty collection of errors.
                done(task.result() if task.exception() is None else None, task.exception())

        if not self._post(begin):
            self._on_loop_end()
            done(None, Abandoned())
        return lambda: self._post(lambda: tasks and tasks[0].cancel())

    def close(self) -> None:
        self._post(self._sentinel.cancel)


async def _await_inside(around: AroundAsync, call: Call) -> Any:
    async with around():
        return await await_call(call)


def _gets_ctrl_c() -> bool:
    """Whether a KeyboardInterrupt on this thread may come from a signal, and not from the handler's own code."""
    is_main = threading.current_thread() is threading.main_thread()
    return is_main and signal.getsignal(signal.SIGINT) is signal.default_int_handler


def is_in_running_call() -> bool:
    """Whether the caller is a handler or a hook, or a task of one that has not returned yet."""
    return _is_running.get()()


def is_runner_thread() -> bool:
    """Whether a worker has started this thread, and not the application."""
    return hasattr(_thread, "is_runner")


def block_on_call(call: Call) -> Any:
    """Calls an application's function in the blocking form, and refuses one whose code has not run."""
    result = resolve_without_loop(call())
    if result is NEEDS_LOOP or inspect.isgenerator(result) or inspect.isasyncgen(result):
        raise TypeError(NOT_BLOCKING)
    return result


def resolve_without_loop(result: Any) -> Any:
    """Returns the value that a blocking function's result stands for, or `NEEDS_LOOP` if its work has yet to run."""
    if not inspect.isawaitable(result):
        return result
    if isinstance(result, Coroutine | Generator):
        # Otherwise Python would warn about it later, in unrelated code.
        result.close()
        return NEEDS_LOOP
    if asyncio.isfuture(result):
        if result.done():
            return resolve_without_loop(result.result())
        if not _runs_in_other_thread(loop := result.get_loop()):
            return NEEDS_LOOP
        return asyncio.run_coroutine_threadsafe(await_call(lambda: result), loop).result()
    # Any other awaitable may be a query. An await without its event loop could send it, and then fail.
    return result if _is_tortoise_row(result) else NEEDS_LOOP


def _is_tortoise_row(value: object) -> bool:
    """A row of the Tortoise ORM is awaitable, but awaiting it does nothing."""
    return any((kind.__module__, kind.__name__) == ("tortoise.models", "Model") for kind in type(value).__mro__)


def _runs_in_other_thread(loop: asyncio.AbstractEventLoop) -> bool:
    try:
        return loop.is_running() and loop is not asyncio.get_running_loop()
    except RuntimeError:
        return True


async def await_call(call: Call) -> Any:
    """Calls an application's function, which may be async."""
    result, awaited = call(), None
    # Awaiting some objects, such as a row of the Tortoise ORM, gives the object itself.
    while result is not awaited and inspect.isawaitable(result):
        awaited, result = result, await result
    if inspect.isgenerator(result) or inspect.isasyncgen(result):
        raise TypeError(NOT_CALLED)
    return result
