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
import ssl
import sys
import threading
from pathlib import Path
from typing import Any

from ._calls import block_on, wait_on
from ._client import AsyncClient, Client
from ._errors import PhxQueueError, argument_error, logger
from ._pool import DRAIN, LOG_FORMAT, READY, STOP_SIGNALS
from ._queue import AsyncQueue, Queue
from ._session import Session

_WORK_OPTIONS = ("group", "concurrency", "per_key", "lease_ms", "timeout_ms")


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
            signal.signal(number, lambda *_: session.close(math.inf))
        _restore_signals_in_forks()

    def report_ready(self) -> None:
        logger.info("the worker has started")
        with contextlib.suppress(OSError):
            self._socket.send(READY)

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
                self._session.close(math.inf)
            else:
                self._session.close(0).exception()
        self.end_if_orphan()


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
        return queue
    is_async = inspect.iscoroutinefunction(handler) or inspect.iscoroutinefunction(type(handler).__call__)
    key_file, ca_file = arguments.api_key_file, arguments.ca_file
    client = (AsyncClient if is_async else Client)(
        arguments.url or "http://127.0.0.1:7400",
        api_key=Path(key_file).read_text().strip() if key_file else os.environ.get("PHXQUEUE_API_KEY"),
        tls=ssl.create_default_context(cafile=ca_file) if ca_file else None,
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


def run_process(arguments: argparse.Namespace) -> int:
    """Runs the worker until it is closed, and returns the exit status."""
    supervision = _Supervision(arguments.pool_socket)
    options: Any = {name: value for name in _WORK_OPTIONS if (value := getattr(arguments, name)) is not None}

    def start(queue: Any) -> Any:
        supervision.prepare(queue._client._session)
        if arguments.batch_size is None:
            worker = queue.work(handler, **options)
        else:
            worker = queue.work_batch(
                handler, size=arguments.batch_size, wait_ms=arguments.batch_wait_ms or 0, **options
            )
        supervision.report_ready()
        return worker

    async def work(queue: AsyncQueue[Any]) -> None:
        await start(queue).join()
        await wait_on(queue._client._session.close(math.inf))

    try:
        handler = _load(arguments.handler)
        queue = _open_queue(arguments, handler)
        # This does nothing if the application has configured logging.
        logging.basicConfig(format=LOG_FORMAT)
        _check(queue)
        if isinstance(queue, AsyncQueue):
            asyncio.run(work(queue))
        else:
            start(queue).join()
            block_on(queue._client._session.close(math.inf))
    except PhxQueueError as error:
        print(f"phxqueue: {error}", file=sys.stderr)
        return 1
    finally:
        supervision.end_if_orphan()
    return 0
