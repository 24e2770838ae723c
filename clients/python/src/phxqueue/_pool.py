"""The parent process of `python -m phxqueue work`.

It imports nothing of the application, and starts each process as a new interpreter. So no process inherits a
connection, and none is a daemon of `multiprocessing`, which could start no processes of its own.
"""

import contextlib
import logging
import math
import os
import select
import signal
import socket
import subprocess

from ._errors import logger
from ._io import backoff, now
from ._session import CLOSE_GRACE_S

READY = b"r"
"""A process tells the pool that its worker has started."""
IMPORT_FIRST = b"i"
"""A process tells the pool that the handler's module must be imported before the client, and then exits."""
DRAIN = b"d"
"""The pool tells a process to finish its running handlers and exit."""
RELEASE = b"x"
"""The pool tells a process to release its messages and exit."""
SOCKET_VARIABLE = "PHXQUEUE_POOL_SOCKET"
"""The environment variable in which each process gets the descriptor of its socket to the pool."""
STOP_SIGNALS = (signal.SIGTERM, signal.SIGINT)
LOG_FORMAT = "%(asctime)s %(levelname)s %(name)s[%(process)d] %(message)s"

# The pauses before a process is replaced. They start again after a process that has lived for the longest one.
_PAUSE_S_MIN = 0.1
_PAUSE_S_MAX = 30
# A launcher may forward the Ctrl-C that the terminal has already sent, so a prompt repetition does not count.
_REPETITION_S = 0.5
# How long a process may take to release its messages before it is killed.
_RELEASE_S = CLOSE_GRACE_S + 2


class _Slot:
    """A place in the pool, which one process after another takes."""

    def __init__(self) -> None:
        self.process: subprocess.Popen[bytes] | None = None
        self.start_at = now()
        self.is_first = True
        self.pauses = backoff(_PAUSE_S_MIN, _PAUSE_S_MAX)

    def start(self, command: list[str]) -> None:
        self.socket, other = socket.socketpair()
        self.socket.setblocking(False)
        with other:
            # In a process group of its own, a Ctrl-C reaches neither the process nor those that its handlers start.
            self.process = subprocess.Popen(
                command,
                stdin=subprocess.DEVNULL,
                env={**os.environ, SOCKET_VARIABLE: str(other.fileno())},
                pass_fds=[other.fileno()],
                preexec_fn=os.setpgrp,
            )
        logger.info("started process %d", self.process.pid)

    def tell(self, order: bytes) -> None:
        if self.process is not None:
            with contextlib.suppress(OSError):
                self.socket.send(order)

    def kill(self) -> None:
        """Kills the process, and those that its handlers have started."""
        if self.process is not None:
            with contextlib.suppress(ProcessLookupError, PermissionError):
                os.killpg(self.process.pid, signal.SIGKILL)

    def clear(self) -> bytes:
        """Cleans up after a process that has ended, and returns what it has told the pool."""
        self.kill()
        self.process = None
        with self.socket, contextlib.suppress(OSError):
            return self.socket.recv(1)
        return b""

    def postpone(self) -> float:
        """Sets the time of the next start, and returns the pause."""
        if now() - self.start_at >= _PAUSE_S_MAX:
            self.pauses = backoff(_PAUSE_S_MIN, _PAUSE_S_MAX)
        pause_s = next(self.pauses)
        self.start_at, self.is_first = now() + pause_s, False
        return pause_s


class Pool:
    """Keeps a number of processes running until a signal stops it."""

    def __init__(self, command: list[str], importing_command: list[str], size: int, stop_s: float) -> None:
        self._command = command
        self._importing_command = importing_command
        self._slots = [_Slot() for _ in range(size)]
        self._stop_s = stop_s
        self._stopped_at = self._release_at = self._kill_at = math.inf
        self._status = 0

    @property
    def _is_stopping(self) -> bool:
        return self._stopped_at < math.inf

    def run(self) -> int:
        """Returns the exit status: 0 if the pool has started, and every process has finished its handlers."""
        logging.basicConfig(level=logging.INFO, format=LOG_FORMAT)
        signals, writer = os.pipe()
        os.set_blocking(writer, False)
        signal.set_wakeup_fd(writer)
        for each in (*STOP_SIGNALS, signal.SIGCHLD):
            signal.signal(each, lambda *_: None)
        while not self._is_stopping or any(slot.process for slot in self._slots):
            wait_s = (self._enforce_stop() if self._is_stopping else self._fill()) - now()
            if select.select([signals], [], [], None if wait_s == math.inf else max(0, wait_s))[0]:
                for number in os.read(signals, 1024):
                    if number in STOP_SIGNALS:
                        self._stop()
            self._reap()
        return self._status

    def _fill(self) -> float:
        """Starts the processes that are due, and returns when the next one is."""
        for slot in self._slots:
            if slot.process is None and slot.start_at <= now():
                try:
                    slot.start(self._command)
                except OSError as error:
                    logger.error("cannot start a process, retrying in %.1f s: %s", slot.postpone(), error)
        return min((slot.start_at for slot in self._slots if slot.process is None), default=math.inf)

    def _stop(self) -> None:
        if not self._is_stopping:
            self._stopped_at, self._release_at = now(), now() + self._stop_s
            for slot in self._slots:
                slot.tell(DRAIN)
            logger.info("stopping: waiting for the running handlers; another signal releases their messages")
        elif now() - self._stopped_at >= _REPETITION_S and self._kill_at == math.inf:
            self._release_at = now()

    def _enforce_stop(self) -> float:
        """Takes the steps of a stop that are due, and returns when the next one is."""
        if self._release_at <= now():
            logger.warning("releasing the messages of the running handlers")
            self._release_at, self._kill_at, self._status = math.inf, now() + _RELEASE_S, 1
            for slot in self._slots:
                slot.tell(RELEASE)
        if self._kill_at <= now():
            logger.warning("killing the processes that have not ended")
            self._kill_at = math.inf
            for slot in self._slots:
                slot.kill()
        return min(self._release_at, self._kill_at)

    def _reap(self) -> None:
        """As the first process of a container, the pool also inherits the processes that handlers have left behind."""
        with contextlib.suppress(ChildProcessError):
            while (ended := os.waitpid(-1, os.WNOHANG))[0]:
                for slot in self._slots:
                    if slot.process is not None and slot.process.pid == ended[0]:
                        slot.process.returncode = os.waitstatus_to_exitcode(ended[1])
                        self._replace(slot, ended[0], slot.process.returncode)

    def _replace(self, slot: _Slot, pid: int, status: int) -> None:
        end = f"process {pid} ended with {f'signal {-status}' if status < 0 else f'status {status}'}"
        report = slot.clear()
        was_ready = report == READY
        if self._is_stopping:
            if was_ready and status != 0:
                logger.warning("%s", end)
                self._status = 1
        elif report == IMPORT_FIRST:
            self._command = self._importing_command
        elif slot.is_first and not was_ready:
            # A wrong name or a broken module must fail the deployment, and not look like a running pool.
            logger.error("%s before its worker had started", end)
            self._status = 1
            self._stop()
        else:
            logger.warning("%s, replacing it in %.1f s", end, slot.postpone())
