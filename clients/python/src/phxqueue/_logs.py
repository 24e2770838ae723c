"""Keeps the application's logging handlers off the I/O thread.

A handler may use the client, or wait for a lock that a thread holds while it uses the client. On the I/O thread, either
would stop all requests and their time limits.
"""

import contextlib
import functools
import logging
import threading

from ._io import Changes, Channel, IoThread, io_thread, is_io_work

# The number of waiting records from which further ones are dropped.
_BACKLOG_MAX = 10_000
# How long closing waits for the records. It is limited because the caller of `close` may hold a handler's lock.
_FLUSH_S = 2


class _LogThread:
    """Passes records to their handlers, in order. Its methods run on the I/O thread, except `_serve`."""

    def __init__(self, io: IoThread) -> None:
        self._post = io.post
        self._records: Channel[logging.LogRecord] = Channel()
        self._backlog = 0
        self._changes = Changes()
        self._is_started = False

    def add(self, record: logging.LogRecord) -> None:
        if not self._is_started:
            try:
                threading.Thread(target=self._serve, name="phxqueue-log", daemon=True).start()
            except RuntimeError:
                # Python starts no thread while it exits.
                logging.StreamHandler().handle(record)
                return
            self._is_started = True
        if self._backlog < _BACKLOG_MAX:
            self._backlog += 1
            self._records.put(record)

    async def flush(self) -> None:
        await self._changes.until(lambda: self._backlog == 0, _FLUSH_S)

    def _count(self) -> None:
        self._backlog -= 1
        self._changes.notify()

    def _serve(self) -> None:
        while True:
            record = self._records.get()
            # A handler that fails must not keep the later records from the others.
            with contextlib.suppress(Exception, SystemExit):
                logging.getLogger(record.name).handle(record)
            self._post(self._count)


_log_thread_of = functools.cache(_LogThread)


async def flush_logs() -> None:
    """Waits briefly until the handlers have got the records of the I/O thread."""
    await _log_thread_of(io_thread()).flush()


def _divert(record: logging.LogRecord) -> bool:
    if not is_io_work():
        return True
    # In debug mode each connection causes records, so a handler that sends them to a queue would never finish.
    if record.levelno > logging.DEBUG:
        _log_thread_of(io_thread()).add(record)
    return False


for _name in ("phxqueue", "asyncio"):
    logging.getLogger(_name).addFilter(_divert)
