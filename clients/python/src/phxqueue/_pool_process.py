"""One process of `python -m phxqueue work`. It imports the handler, and runs one worker."""

import argparse
import asyncio
import contextlib
import functools
import importlib
import inspect
import logging
import math
import os
import signal
import socket
import sys
import threading
from collections.abc import Callable
from multiprocessing import resource_tracker
from typing import Any

from ._calls import block_on, wait_on
from ._client import AsyncClient, Client
from ._errors import PhxQueueError, argument_error, logger
from ._files import read_authorities, read_key, read_variable
from ._pool import DRAIN, IMPORT_FIRST, LOG_FORMAT, READY, STOP_SIGNALS
from ._queue import AsyncQueue, Queue
from ._runners import Abandoned
from ._session import Session
from ._work_options import check_handler
from ._worker import current_worker

_WORK_OPTIONS = ("group", "concurrency", "per_key", "lease_ms", "timeout_ms")
_CONNECTION_FLAGS = {"url": "PHXQUEUE_URL", "api_key_file": "PHXQUEUE_API_KEY_FILE", "ca_file": "PHXQUEUE_CA_FILE"}
# How long a process whose client has closed may take to exit, if a handler has timed out and may still be running.
_EXIT_S = 3


class _Supervision:
    """Carries out the orders of the pool in a thread, which works even if a handler blocks the event loop."""

    def __init__(self, descriptor: int) -> None:
        self._socket = socket.socket(fileno=descriptor)
        self._socket.set_inheritable(False)
        self._session: Session | None = None
        self._is_orphan = False
        threading.Thread(target=self._listen, name="phxqueue-pool", daemon=True).start()

    def prepare(self, session: Session) -> None:
        """Call this before the worker starts. From then on, a stop closes the client and does not end the process."""
        self._session = session
        # A service manager may signal every process of the pool.
        for number in STOP_SIGNALS:
            signal.signal(number, lambda *_: _drain(session))
        _restore_signals_in_forks()

    def tell(self, report: bytes) -> None:
        with contextlib.suppress(OSError):
            self._socket.send(report)

    def end_if_orphan(self) -> None:
        """Without the pool, nobody else would end the processes that handlers have started."""
        if self._is_orphan:
            os.killpg(os.getpid(), signal.SIGKILL)

    def _listen(self) -> None:
        while not self._is_orphan:
            order = b""
            with contextlib.suppress(ConnectionError):
                order = self._socket.recv(1)
            self._is_orphan = not order
            if self._session is None:
                os.killpg(os.getpid(), signal.SIGKILL)
            elif order == DRAIN:
                _drain(self._session)
            else:
                self._session.close(0).exception()
        self.end_if_orphan()


def _drain(session: Session) -> None:
    """Closes the client. A handler that has timed out may block the event loop, or a thread that Python waits for."""

    def exit_soon() -> None:
        if session.has_timed_out:
            session.io.loop.call_later(_EXIT_S, exit_now)

    def exit_now() -> None:
        for stream in (sys.stdout, sys.stderr):
            with contextlib.suppress(Exception):
                stream.flush()
        os._exit(0)

    session.close(math.inf).add_done_callback(lambda _: session.io.post(exit_soon))


def _start_session() -> None:
    """Starts the session whose process group the pool kills in the end, and leaves Python's resource tracker outside.

    The tracker must outlive that kill, because it then removes the shared memory and semaphores of the handlers.
    """
    with contextlib.suppress(OSError):
        os.setpgid(0, os.getpgid(os.getppid()))
        resource_tracker.ensure_running()
    try:
        os.setsid()
    except PermissionError:
        # The first group of this process still exists, because a module has started a process in it.
        os.setpgrp()


def _has_gevent_patched_ssl() -> bool:
    monkey = sys.modules.get("gevent.monkey")
    return monkey is not None and bool(monkey.is_module_patched("ssl"))


def _restore_signals_in_forks() -> None:
    """`multiprocessing` ends its processes with SIGTERM, and would wait forever for one that ignores it."""
    saved = threading.local()

    def block() -> None:
        # A signal that arrived before the child has reset its handlers would be lost.
        saved.mask = signal.pthread_sigmask(signal.SIG_BLOCK, STOP_SIGNALS)

    def unblock() -> None:
        signal.pthread_sigmask(signal.SIG_SETMASK, saved.mask)

    def reset() -> None:
        signal.signal(signal.SIGTERM, signal.SIG_DFL)
        signal.signal(signal.SIGINT, signal.default_int_handler)
        unblock()

    os.register_at_fork(before=block, after_in_parent=unblock, after_in_child=reset)


def _load(reference: str) -> Any:
    module_name, _, path = reference.partition(":")
    if not path or not all(part.isidentifier() for part in module_name.split(".")):
        raise argument_error(f"{reference!r} must have the form package.module:name")
    module = importlib.import_module(module_name)
    try:
        return functools.reduce(getattr, path.split("."), module)
    except AttributeError:
        raise argument_error(f"the module {module_name} has no {path!r}") from None


def _open_queue(arguments: argparse.Namespace, handler: object) -> Queue[Any] | AsyncQueue[Any]:
    if ":" in arguments.queue:
        queue = _load(arguments.queue)
        if not isinstance(queue, Queue | AsyncQueue):
            raise argument_error(f"{arguments.queue} must be a queue of a client, not {queue!r}")
        for name, variable in _CONNECTION_FLAGS.items():
            if getattr(arguments, name) != read_variable(variable):
                logger.warning(
                    "--%s has no effect, because %s has its own client", name.replace("_", "-"), arguments.queue
                )
        return queue
    is_async = inspect.iscoroutinefunction(handler) or inspect.iscoroutinefunction(type(handler).__call__)
    key_file, ca_file = arguments.api_key_file, arguments.ca_file
    client = (AsyncClient if is_async else Client)(
        arguments.url or "http://127.0.0.1:7400",
        api_key=read_key(key_file) if key_file else read_variable("PHXQUEUE_API_KEY"),
        tls=read_authorities(ca_file) if ca_file else None,
    )
    return client.queue(arguments.queue)


def _check(queue: Queue[Any] | AsyncQueue[Any]) -> None:
    """A refused API key fails the start. A server that is down does not, because the worker keeps trying."""
    session = queue._client._session
    try:
        block_on(
            session.call(lambda: session.transport.request("GET", "/v1/queues?limit=1&counts=false", fail_fast=True))
        )
    except PhxQueueError as error:
        if not error.retryable:
            raise


class _BlockingTrial:
    """Calls a handler that looks blocking. Only a call shows whether a decorator hides an async function."""

    def __init__(self, handler: Callable[[Any], object]) -> None:
        self.is_async = False
        self._handler = handler

    def __call__(self, given: object) -> object:
        result = self._handler(given)
        if not inspect.isawaitable(result) or (worker := current_worker.get()) is None:
            return result
        if inspect.iscoroutine(result):
            result.close()
        self.is_async = True
        worker.close(math.inf)
        raise Abandoned


def _work(
    arguments: argparse.Namespace, queue: Queue[Any] | AsyncQueue[Any], handler: Any, on_start: Callable[[], None]
) -> None:
    """Runs the worker until it is closed."""
    options = {name: value for name in _WORK_OPTIONS if (value := getattr(arguments, name)) is not None}
    session = queue._client._session

    def start(queue: Any, handler: object) -> Any:
        if arguments.batch_size is None:
            worker = queue.work(handler, **options)
        else:
            worker = queue.work_batch(
                handler, size=arguments.batch_size, wait_ms=arguments.batch_wait_ms or 0, **options
            )
        on_start()
        return worker

    async def work_async() -> None:
        try:
            await start(AsyncQueue(queue._client, queue.name, queue._codec), handler).join()
        except PhxQueueError:
            # A stop may come between the blocking worker and this one.
            if not session.is_closing:
                raise
        await wait_on(session.close(math.inf))

    if isinstance(queue, Queue):
        check_handler(handler, is_batch=arguments.batch_size is not None, is_blocking=True)
        start(queue, trial := _BlockingTrial(handler)).join()
        if not trial.is_async:
            return block_on(session.close(math.inf))
    asyncio.run(work_async())


def run_process(arguments: argparse.Namespace, descriptor: int) -> int:
    """Runs one process of the pool, and returns the exit status. `descriptor` is its socket to the pool."""
    _start_session()
    supervision, was_patched = _Supervision(descriptor), _has_gevent_patched_ssl()

    def report_ready() -> None:
        logger.info("the worker has started")
        supervision.tell(READY)

    try:
        try:
            handler = _load(arguments.handler)
            if ":" in arguments.queue:
                _load(arguments.queue)
        finally:
            # This package has imported `ssl`, which a later patch breaks. The module may have failed for that reason.
            if _has_gevent_patched_ssl() and not was_patched:
                supervision.tell(IMPORT_FIRST)
                os._exit(1)
        # This does nothing if the application has configured logging.
        logging.basicConfig(format=LOG_FORMAT)
        queue = _open_queue(arguments, handler)
        _check(queue)
        supervision.prepare(queue._client._session)
        _work(arguments, queue, handler, report_ready)
    except PhxQueueError as error:
        print(f"phxqueue: {error}", file=sys.stderr)
        return 1
    finally:
        supervision.end_if_orphan()
    return 0
