"""The parent's side of one process. It enforces what the process cannot, and cleans up after it."""

import asyncio
import contextlib
import json
import math
import os
import socket
import subprocess
from collections.abc import Callable

from .._errors import PhxQueueError, logger
from .._io import now, spawn, wake
from .._json import Json
from .._platform import kill_group, kill_process, start_process, to_handle
from .._session import POLL_MS
from .protocol import HEARTBEAT_S, START_VARIABLE, PoolOptions, encode
from .rescue import Rescue
from .table import Entry, Kind, TableReader

# A process without a heartbeat for this long counts as frozen. The parent then extends its leases.
_FROZEN_S = 0.3
# How often the parent reads the table of a running process. A process gets this long to notice a timeout itself.
_SCAN_S = 1
# How often the parent looks for the replies to the receives of a frozen process.
_SEARCH_S = 0.5
# A process that runs no handler may be frozen, or take to exit, for the grace period but at least for this long.
_IDLE_S_MIN = 10
# The largest report. It may hold a message with its steps.
_REPORT_BYTES_MAX = 128 * 1024 * 1024
_CALLS = (Kind.CALL, Kind.TIMED_OUT_CALL)


class Child:
    """One process of the pool. `on_report` gets each report of the process, after this class has read it."""

    def __init__(
        self, command: list[str], start: Json, options: PoolOptions, on_report: Callable[["Child", Json], None]
    ) -> None:
        loop = asyncio.get_running_loop()
        self.is_loaded = False
        self.is_retiring = False
        # Whether the process has retired or was killed by a rule of the pool, so that its end is no failure.
        self.is_replaced = False
        # Whether the end of the process has cut off a handler that was within its time.
        self.has_cut_off = False
        self.timed_out: asyncio.Future[None] = loop.create_future()
        self.exited: asyncio.Future[int] = loop.create_future()
        self._options = options
        self._on_report = on_report
        self._grace_s = options.kill_after_ms / 1000
        self._loaded: Json = {"workers": [], "servers": []}
        self._rescue: Rescue | None = None
        self._writer: asyncio.StreamWriter | None = None
        self._is_killed = False
        self._is_overdue = False
        self._is_hurried = False
        self._heartbeat = b""
        self._silent_s = 0.0
        self._idle_s = 0.0
        self._entries: list[Entry] = []
        with contextlib.ExitStack() as undo:
            self._table = undo.enter_context(contextlib.closing(TableReader()))
            self._socket, other = socket.socketpair()
            undo.enter_context(self._socket)
            # The end of this pipe shows that the parent has died.
            lifeline, self._lifeline = os.pipe()
            undo.callback(os.close, self._lifeline)
            with other, open(lifeline, "rb"):
                handles = {"table": to_handle(self._table.descriptor), "lifeline": to_handle(lifeline)}
                env = {**os.environ, START_VARIABLE: json.dumps({**start, **handles, "socket": other.fileno()})}
                self._process = start_process(command, env, list(handles.values()), other, self._lifeline)
            undo.pop_all()
        self.pid = self._process.pid

    @property
    def process(self) -> "subprocess.Popen[bytes]":
        """The handle with which the parent reaps the process."""
        return self._process

    @property
    def is_healthy(self) -> bool:
        """Whether the process runs its workers, or is frozen in a handler that has a time limit."""
        return self.is_loaded and not self.exited.done() and (not self._is_frozen or self._kill_at() < math.inf)

    @property
    def is_receiving(self) -> bool:
        """Whether the process takes new work."""
        return self.is_loaded and not (self.is_retiring or self._is_frozen or self.exited.done())

    @property
    def _is_frozen(self) -> bool:
        return self._silent_s >= _FROZEN_S

    def tell(self, kind: str, fields: Json) -> None:
        """Sends an order. It waits in the parent's memory while the process is frozen."""
        if self._writer is not None and not self._writer.is_closing():
            self._writer.write(encode(kind, fields))

    def stop(self) -> None:
        """Lets the running handlers finish."""
        self.is_retiring = self._is_hurried = True
        if self.is_loaded:
            self.tell("drain", {})
        else:
            self.kill()

    def kill(self) -> None:
        """Kills the process, and those that its handlers have started."""
        if not self.exited.done():
            self._is_killed = True
            kill_process(self._process)

    def note_exit(self, status: int) -> None:
        """Call this once `reap` has reported the end of the process."""
        self._process.returncode = status
        kill_group(self.pid)
        self.exited.set_result(status)

    async def run(self, on_suspects: Callable[[list[str]], object]) -> list[Json]:
        """Returns once the process has ended and its messages are back. The result has the new dead letters."""
        reader, self._writer = await asyncio.open_connection(sock=self._socket, limit=_REPORT_BYTES_MAX)
        reading = spawn(self._read_reports(reader))
        try:
            await self._watch()
            # A process that a handler has forked may have left the group, and keep the socket open.
            await asyncio.wait([reading], timeout=_SCAN_S)
            reading.cancel()
            return await self._clean_up(on_suspects)
        finally:
            self._writer.close()
            self._table.close()
            os.close(self._lifeline)
            if self._rescue is not None:
                await self._rescue.close()

    def _rescuer(self) -> Rescue:
        self._rescue = self._rescue or Rescue(self._loaded, self._options)
        if self._is_hurried:
            self._rescue.hurry()
        return self._rescue

    async def _read_reports(self, reader: asyncio.StreamReader) -> None:
        with contextlib.suppress(ConnectionError, ValueError):
            while line := await reader.readline():
                report = json.loads(line)
                match report["kind"]:
                    case "loaded" if not self._is_killed:
                        self.is_loaded, self._loaded = True, report
                    case "retiring":
                        self.is_retiring = True
                        if report["why"] is not None:
                            self.is_replaced = True
                            logger.info("replacing process %d, because %s", self.pid, report["why"])
                    case "timed_out":
                        wake(self.timed_out)
                self._on_report(self, report)

    async def _watch(self) -> None:
        keeping: asyncio.Task[None] | None = None
        checked_at = scanned_at = now()
        while not (await asyncio.wait([self.exited], timeout=HEARTBEAT_S))[0]:
            # The parent may have been frozen too, with its whole container.
            passed_s, checked_at = min(now() - checked_at, 2 * HEARTBEAT_S), now()
            if not self.is_loaded or self._is_killed:
                continue
            heartbeat, earlier = self._table.heartbeat, self._heartbeat
            self._heartbeat, self._silent_s = heartbeat, self._silent_s + passed_s if heartbeat == earlier else 0
            if self._is_frozen and (keeping is None or keeping.done()):
                keeping = spawn(self._keep_messages())
            if now() >= min(scanned_at + _SCAN_S, self._kill_at()):
                self._entries, scanned_at = self._table.read(), now()
            self._enforce(passed_s)
        if keeping is not None:
            keeping.cancel()

    def _kill_at(self) -> float:
        """Time that a handler has got back does not count here, or one that blocks the process could run for ever."""

        def end_of(call: Entry) -> float:
            has_noticed = call.kind == Kind.TIMED_OUT_CALL
            return call.due - call.excused_s + (self._grace_s if has_noticed else max(self._grace_s, _SCAN_S))

        return min((end_of(entry) for entry in self._entries if entry.kind in _CALLS), default=math.inf)

    def _enforce(self, passed_s: float) -> None:
        has_calls = any(entry.kind in _CALLS for entry in self._entries)
        is_stuck = not has_calls and (self._is_frozen or (self.is_retiring and not self._entries))
        self._idle_s = self._idle_s + passed_s if is_stuck else 0
        if self._idle_s >= max(self._grace_s, _IDLE_S_MIN):
            logger.warning("killing process %d, which hangs outside of its handlers", self.pid)
        elif self._kill_at() <= now():
            # The first read may have met an entry that the process was writing.
            self._entries = self._table.read()
            if self._kill_at() > now():
                return
            logger.warning("killing process %d, because a handler has outlasted its grace period", self.pid)
            self._is_overdue = True
        else:
            return
        self.is_replaced = True
        self.kill()

    async def _keep_messages(self) -> None:
        """Keeps the messages of a frozen process from losing an attempt, and releases those that it has prefetched."""
        released: set[Entry] = set()
        rescue, heartbeat = self._rescuer(), self._heartbeat
        extend_at, search_until = now(), now() + POLL_MS / 1000 + 2 * _SEARCH_S
        while self._table.heartbeat == heartbeat:
            began = now()
            self._table.fence(began)
            entries = self._table.read()
            leases = [entry for entry in entries if entry.kind == Kind.LEASE and entry not in released]
            if leases and began >= extend_at and await rescue.extend(leases):
                self._table.note_extension(began)
                extend_at = began + min(entry.lease_ms for entry in leases) / 3000
            if began < search_until:
                await rescue.release_unread(entry for entry in entries if entry.kind == Kind.RECEIVE)
            # This comes after the end of the receives, which would lease the messages again.
            if overdue := [entry for entry in leases if 0 < entry.due <= began]:
                await rescue.release(overdue)
                released.update(overdue)
            pause_s = min(_SEARCH_S, max(extend_at - now(), HEARTBEAT_S)) if leases else _SEARCH_S
            await asyncio.sleep(pause_s)

    async def _clean_up(self, on_suspects: Callable[[list[str]], object]) -> list[Json]:
        if not (entries := self._table.read()):
            return []
        rescue = self._rescuer()
        leases = [entry for entry in entries if entry.kind == Kind.LEASE]
        calls = {entry.call: entry for entry in entries if entry.kind in _CALLS}
        culprits = self._find_culprits(list(calls.values()))
        failed = [lease for lease in leases if lease.call in culprits]
        cut_off = [lease for lease in leases if lease.call in calls and lease.call not in culprits]
        self.has_cut_off = bool(cut_off)
        if failed:
            logger.warning("failing the messages of the handler that has hung: %s", rescue.name(failed))
            on_suspects([lease.id for lease in failed])
        elif cut_off and self._is_overdue and not culprits:
            logger.warning("cannot tell which handler has hung, so each will run alone: %s", rescue.name(cut_off))
            on_suspects([lease.id for lease in cut_off])
        problem = "the handler did not finish within its timeout_ms, and its process was killed"
        # A release takes back the later messages of its key, so the failures come first.
        letters = await rescue.fail(failed, PhxQueueError("handler_timeout", problem))
        # After a crash, the leases of the started messages expire. By that the server finds a message that crashes.
        released = [lease for lease in leases if lease.call not in culprits and (self._is_killed or not lease.call)]
        receives = [entry for entry in entries if entry.kind == Kind.RECEIVE]
        await asyncio.gather(rescue.release(released), rescue.release_unread(receives))
        return letters

    def _find_culprits(self, calls: list[Entry]) -> set[int]:
        """A frozen process cannot time its handlers out, and any of them may be the one that holds the GIL."""
        if known := {call.call for call in calls if call.kind == Kind.TIMED_OUT_CALL}:
            return known
        # A handler that has timed out earlier may have left a thread behind.
        is_alone = self._is_overdue and len(calls) == 1 and not self.timed_out.done()
        return {calls[0].call} if is_alone and calls[0].due <= now() else set()
