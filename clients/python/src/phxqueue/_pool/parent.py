"""The parent process of the pool, which keeps a number of processes running until a signal stops it.

It starts each process as a new interpreter. So no process inherits a connection, and none is a daemon of
`multiprocessing`, which could start no processes of its own.
"""

import asyncio
import contextlib
import dataclasses
import math
import signal
import subprocess
import sys
from collections.abc import Callable, Generator

from .._errors import logger
from .._io import backoff, now, spawn, wake
from .._json import Json
from .._platform import EXIT_SIGNALS, STOP_SIGNALS, reap
from .._working.repeats import CLOSE_GRACE_S
from .child import Child
from .files import pass_flags_on
from .health import serve_health
from .loading import references_of
from .protocol import START_VARIABLE, PoolOptions

# The pauses before a process that has failed is replaced. They start again after one that has lived for the longest.
_PAUSE_S_MIN = 0.1
_PAUSE_S_MAX = 30
# A launcher may forward the Ctrl-C that the terminal has already sent, so a prompt repetition does not count.
_REPETITION_S = 0.5
# How long a process may take to release its messages before it is killed.
_RELEASE_S = CLOSE_GRACE_S + 2
# How long the pool counts as healthy without a healthy process, which leaves time for a replacement.
_UNHEALTHY_S = 30
# How often the parent notes its health, and looks for ended processes in case a signal has not woken it.
_REAP_S = 0.5
# The most suspects, and the most dead letters that await their hooks. Further ones replace the oldest, or are skipped.
_SUSPECTS_MAX = 10_000
_DEAD_LETTERS_MAX = 1_000
# How many processes may try the `on_dead_letter` of one message.
_HOOK_TRIES_MAX = 3

# The modules in `import_first` come before this package, so that gevent can patch `ssl` in time.
_PROGRAM = (
    f"import json, os, sys; start = json.loads(os.environ.pop({START_VARIABLE!r})); "
    "sys.path[:] = start['path']; del sys.argv[0]; [*map(__import__, start['import_first'])]; "
    "from phxqueue._pool.process import run_process; sys.exit(run_process(start))"
)


@dataclasses.dataclass
class _DeadLetter:
    """A dead letter whose `on_dead_letter` has not ended."""

    fields: Json
    # The process that is calling the hook.
    child: Child | None
    tries: int


class Pool:
    """Create it inside the event loop of the main thread."""

    def __init__(self, options: PoolOptions) -> None:
        self._options = options
        self._loop = asyncio.get_running_loop()
        self._children: list[Child] = []
        self._stopped: asyncio.Future[None] = self._loop.create_future()
        self._signalled_at = math.inf
        self._is_releasing = False
        self._status = 0
        self._healthy_at = -math.inf
        # What processes have found out, for those that come after them.
        self._import_first: list[str] = []
        self._async_workers: list[int] = []
        self._suspects: dict[str, None] = {}
        # By receipt.
        self._dead_letters: dict[str, _DeadLetter] = {}

    async def run(self) -> int:
        """Serves until a signal arrives, and returns the exit status."""
        with on_stop_signals(self._stop):
            return await self.serve()

    async def serve(self) -> int:
        """Returns the exit status: 0 if the pool has started, and every process has finished its handlers."""
        with contextlib.ExitStack() as stack:
            if (address := self._options.health_listen) is not None:
                try:
                    stack.enter_context(contextlib.closing(await serve_health(*address, self._find_problem)))
                except OSError as error:
                    logger.error("cannot listen on the address of --health-listen: %s", error)
                    return 1
            for number in EXIT_SIGNALS:
                _handle(number, self._reap)
                stack.callback(signal.signal, number, signal.SIG_DFL)
            places = asyncio.gather(*(self._fill_place() for _ in range(self._options.processes)))
            while not (await asyncio.wait([places], timeout=_REAP_S))[0]:
                self._reap()
                self._note_health()
                self._pass_dead_letters_on()
            places.result()
        for letter in self._dead_letters.values():
            _warn_of_skipped_hook(letter.fields)
        return self._status

    def drain(self) -> None:
        """Stops receiving, and ends `serve` once the running handlers have ended."""
        if not self._stopped.done():
            wake(self._stopped)
            for child in self._children:
                child.stop()
            if self._options.stop_timeout_ms is not None:
                self._loop.call_later(self._options.stop_timeout_ms / 1000, self._release)

    async def _fill_place(self) -> None:
        """Keeps one process receiving. At most one more waits here for the end of a handler that has timed out."""
        pauses, is_first = backoff(_PAUSE_S_MIN, _PAUSE_S_MAX), True
        leaving: set[asyncio.Future[None]] = set()
        while not self._stopped.done():
            started_at, import_first = now(), self._import_first
            try:
                child = self._start_child()
            except OSError as error:
                logger.error("cannot start a process, retrying in %.1f s: %s", pause_s := next(pauses), error)
                await asyncio.wait([self._stopped], timeout=pause_s)
                continue
            running = spawn(self._run_child(child))
            await asyncio.wait([running, child.timed_out], return_when=asyncio.FIRST_COMPLETED)
            if not running.done() and leaving:
                await asyncio.wait([running, *leaving], return_when=asyncio.FIRST_COMPLETED)
            ended = {each for each in (running, *leaving) if each.done()}
            leaving = {running, *leaving} - ended
            await asyncio.gather(*ended)
            if child.is_replaced or child.timed_out.done() or now() - started_at >= _PAUSE_S_MAX:
                pauses = backoff(_PAUSE_S_MIN, _PAUSE_S_MAX)
            if child.is_replaced or child.timed_out.done():
                is_first = False
            elif self._stopped.done() or (import_first != self._import_first and not child.is_loaded):
                continue
            elif is_first and not child.is_loaded:
                # A wrong name or a broken module must fail the deployment, and not look like a running pool.
                logger.error("%s before its workers had started", _describe_end(child))
                self._status = 1
                self.drain()
            else:
                is_first = False
                logger.warning("%s, replacing it in %.1f s", _describe_end(child), pause_s := next(pauses))
                await asyncio.wait([self._stopped], timeout=pause_s)
        await asyncio.gather(*leaving)

    def _start_child(self) -> Child:
        # `multiprocessing` passes the interpreter's options on in the same way.
        flags = subprocess._args_from_interpreter_flags()  # type: ignore[attr-defined]
        if getattr(sys.__stdout__, "write_through", False):
            flags.append("-u")
        start = {"options": dataclasses.asdict(self._options), "import_first": self._import_first}
        command = [sys.executable, *flags, *pass_flags_on(self._options), "-c", _PROGRAM, *sys.argv]
        child = Child(command, {**start, "path": list(map(str, sys.path))}, self._options, self._read_report)
        self._children.append(child)
        logger.info("started process %d", child.pid)
        return child

    async def _run_child(self, child: Child) -> None:
        for fields in await child.run(self._add_suspects):
            self._add_dead_letter(fields, None)
        self._children.remove(child)
        for letter in self._dead_letters.values():
            if letter.child is child:
                letter.child = None
        self._pass_dead_letters_on()
        has_failed = child.has_cut_off if child.is_replaced else child.is_loaded and child.exited.result() != 0
        if self._stopped.done() and has_failed:
            logger.warning("%s", _describe_end(child))
            self._status = 1

    def _read_report(self, child: Child, report: Json) -> None:
        match report["kind"]:
            case "import_first":
                self._import_first = [reference.partition(":")[0] for reference in references_of(self._options)]
            case "loaded" if child.is_loaded:
                known = {"suspects": list(self._suspects), "async_workers": self._async_workers}
                child.tell("start", {**known, "dead_letters": self._assign_dead_letters(child)})
                self._note_health()
            case "async" if report["worker"] not in self._async_workers:
                self._async_workers.append(report["worker"])
            case "cleared":
                self._suspects.pop(report["id"], None)
                self._add_suspects([])
            case "dead_letter":
                self._add_dead_letter(report, child)
            case "dead_letter_done":
                self._dead_letters.pop(report["receipt"], None)

    def _add_suspects(self, ids: list[str]) -> None:
        self._suspects = dict.fromkeys([*self._suspects, *ids][-_SUSPECTS_MAX:])
        for child in self._children:
            if child.is_loaded:
                child.tell("suspects", {"ids": list(self._suspects)})

    def _add_dead_letter(self, fields: Json, child: Child | None) -> None:
        if len(self._dead_letters) < _DEAD_LETTERS_MAX:
            self._dead_letters.setdefault(fields["message"]["receipt"], _DeadLetter(fields, child, int(bool(child))))
        elif child is None:
            _warn_of_skipped_hook(fields)

    def _pass_dead_letters_on(self) -> None:
        """Without a process that receives, the next one gets them when it starts."""
        for child in reversed(self._children):
            if child.is_receiving:
                for fields in self._assign_dead_letters(child):
                    child.tell("dead_letter", fields)

    def _assign_dead_letters(self, child: Child) -> list[Json]:
        assigned = []
        for receipt, letter in list(self._dead_letters.items()):
            if letter.child is None and letter.tries >= _HOOK_TRIES_MAX:
                _warn_of_skipped_hook(self._dead_letters.pop(receipt).fields)
            elif letter.child is None:
                letter.child, letter.tries = child, letter.tries + 1
                assigned.append(letter.fields)
        return assigned

    def _note_health(self) -> None:
        if any(child.is_healthy for child in self._children):
            self._healthy_at = now()

    def _find_problem(self) -> str | None:
        if self._stopped.done():
            return "the pool is stopping"
        return None if now() - self._healthy_at < _UNHEALTHY_S else "no process runs its workers"

    def _stop(self) -> None:
        if self._signalled_at == math.inf:
            self._signalled_at = now()
            self.drain()
            logger.info("stopping: waiting for the running handlers; another signal releases their messages")
        elif now() - self._signalled_at >= _REPETITION_S:
            self._release()

    def _release(self) -> None:
        if not self._is_releasing and self._children:
            logger.warning("releasing the messages of the running handlers")
            self._is_releasing, self._status = True, 1
            for child in self._children:
                if child.is_loaded:
                    child.tell("release", {})
            self._loop.call_later(_RELEASE_S, self._kill)

    def _kill(self) -> None:
        if self._children:
            logger.warning("killing the processes that have not ended")
        for child in self._children:
            child.kill()

    def _reap(self) -> None:
        for pid, status in reap(child.process for child in self._children):
            for child in self._children:
                if child.pid == pid and not child.exited.done():
                    child.note_exit(status)


@contextlib.contextmanager
def on_stop_signals(action: Callable[[], None]) -> Generator[None]:
    """Afterwards the process ignores SIGTERM and SIGINT, which would end it with another status while it exits."""
    with contextlib.ExitStack() as stack:
        for number in STOP_SIGNALS:
            _handle(number, action)
            stack.callback(signal.signal, number, signal.SIG_IGN)
        yield


def _handle(number: int, action: Callable[[], None]) -> None:
    """The loop's own `add_signal_handler` would restore the default action when the loop closes."""
    loop = asyncio.get_running_loop()
    signal.signal(number, lambda *_: loop.call_soon_threadsafe(action))


def _describe_end(child: Child) -> str:
    status = child.exited.result()
    return f"process {child.pid} ended with {f'signal {-status}' if status < 0 else f'status {status}'}"


def _warn_of_skipped_hook(letter: Json) -> None:
    logger.warning("on_dead_letter has not ended for the message %s", letter["message"]["id"])
