"""The loop behind `Queue.work`: receive, call the handler, settle."""

from __future__ import annotations

import asyncio
import contextvars
import functools
import math
from collections.abc import Callable
from concurrent.futures import Future
from dataclasses import dataclass
from typing import Any

from ._errors import FULL_CODES, NonRetryableError, PhxQueueError, closed_error, logger
from ._io import any_done, backoff, now, spawn, wake
from ._lease import Lease
from ._limits import BATCH_MESSAGES_MAX
from ._logs import flush_logs
from ._message import BaseMessage, result_fields, to_reason
from ._runners import Abandoned, Runner
from ._session import CLOSE_GRACE_S, POLL_MS, POLL_S_MIN, Session, new_worker_name, release_all

# The longest time for which the workers stop receiving at a stretch, for a message that may crash the process.
_PAUSE_S_MAX = 10
# How often the workers pause before such a message stops waiting for other handlers.
_PAUSES_MAX = 3

current_worker: contextvars.ContextVar[WorkerLoop | None] = contextvars.ContextVar("phxqueue_worker", default=None)
"""The worker that has called the running function. That function must not wait for the worker to close."""


@dataclass(frozen=True)
class Job:
    """The checked arguments of `Queue.work`."""

    path: str
    group: str
    lease_ms: int | None
    concurrency: int
    timeout_s: float
    wrap: Callable[[Lease], BaseMessage[Any]]
    handler: Callable[[Any], object]
    on_error: Callable[[BaseException, Any], object] | None


class WorkerLoop:
    """Leases only as many messages as it can start. It runs on the I/O thread, unless a method says otherwise."""

    def __init__(self, session: Session, job: Job, runner: type[Runner]) -> None:
        self.session = session
        self._job = job
        self._runner = runner(lambda: self.close(0))
        self._name = new_worker_name()
        self._changes = session.changes
        self._context = contextvars.copy_context()
        self._context.run(current_worker.set, self)
        self._is_stopped = False
        self._is_interrupted = False
        self._is_receiving = False
        self._awaits_isolation = False
        self._poll: asyncio.Task[list[Lease]] | None = None
        # The leases whose handlers run or have yet to start. Resolving a lease's future stops the wait for its handler.
        self._running: dict[Lease, asyncio.Future[None]] = {}
        self._unsettled = 0
        self._reports = 0
        self._done: asyncio.Future[None] = session.io.loop.create_future()
        session.io.post(self._begin)

    @property
    def _is_closing(self) -> bool:
        return self._is_stopped or self.session.is_closing

    def close(self, limit_s: float) -> Future[None]:
        """See `Worker.close`. Any thread may call this."""
        self._is_stopped = True
        return self.session.io.submit(lambda: spawn(self._close(limit_s)))

    def join(self, limit_s: float) -> Future[bool]:
        """See `Worker.join`. Any thread may call this."""
        self.session.check_process()
        return self.session.io.submit(lambda: spawn(any_done(limit_s, self._done)), cancellable=True)

    def stop(self) -> None:
        """Stops receiving for good."""
        self._is_stopped = True
        self._end_poll()
        self._changes.notify()

    def interrupt(self) -> None:
        """Stops waiting for the handlers, and gives their messages back."""
        self._is_interrupted = True
        self.stop()
        for lease in self._running:
            self._give_up(lease, "release", closed_error())

    def _begin(self) -> None:
        self.session.workers.add(self)
        spawn(self._run())

    async def _close(self, limit_s: float) -> None:
        self.stop()
        if not await any_done(limit_s, self._done):
            self.interrupt()
            await any_done(CLOSE_GRACE_S, self._done)

    def _end_poll(self) -> None:
        if self._poll is not None:
            self._poll.cancel()
            self._poll = None

    def _free_slots(self) -> int:
        self._awaits_isolation &= self.session.is_isolating
        if self.session.is_paused or self._awaits_isolation:
            return 0
        # A handler's slot is free before its ack is confirmed, so the ack and the next receive travel together.
        concurrency = self._job.concurrency
        return min(concurrency - len(self._running), 2 * concurrency - self._unsettled, BATCH_MESSAGES_MAX)

    async def _run(self) -> None:
        pauses = None
        while await self._changes.until(lambda: self._is_closing or self._free_slots() > 0) and not self._is_closing:
            try:
                pause_s = await self._receive()
                pauses = None
            except Exception as error:
                self._report(error, None)
                pause_s = next(pauses := pauses or backoff(0.25, 5))
            await self._changes.until(lambda: self._is_closing, pause_s)
        await self._changes.until(lambda: self._unsettled == 0 and (self._reports == 0 or self._is_interrupted))
        if not self._is_interrupted:
            await flush_logs()
        self._runner.close()
        self.session.workers.discard(self)
        self._changes.notify()
        wake(self._done)

    async def _receive(self) -> float:
        """Leases messages and starts their handlers. Returns the pause before the next receive."""
        job, began = self._job, now()
        fields = {"group": job.group, "lease_ms": job.lease_ms, "worker": self._name, "wait_ms": POLL_MS}
        poll = self._poll = spawn(self.session.lease(job.path, {**fields, "max": self._free_slots()}))
        self._is_receiving = True
        try:
            await asyncio.wait([poll])
            leases = [] if poll.cancelled() else poll.result()
            isolates = any(lease.json["isolate"] for lease in leases)
            # A crash would cost this message an attempt if it waited here for the one that is being isolated.
            self._awaits_isolation = isolates and self.session.is_isolating
            if self._poll is None or self._awaits_isolation:
                await release_all(leases)
                return 0
            for lease in leases:
                self._running[lease] = self.session.io.loop.create_future()
                self._unsettled += 1
            if isolates:
                self.session.is_isolating = self.session.is_paused = True
                spawn(self._isolate(leases))
            else:
                for lease in leases:
                    spawn(self._handle(lease))
            return 0 if leases else began + POLL_S_MIN - now()
        finally:
            self._poll, self._is_receiving = None, False
            self._changes.notify()

    async def _isolate(self, leases: list[Lease]) -> None:
        """Runs a message that may crash the process while no other handler of the client runs.

        Every pause is limited, because a handler may be waiting for a paused worker.
        """
        session, until = self.session, self._changes.until
        pause_s = min(_PAUSE_S_MAX, *(worker._job.timeout_s / 15 for worker in session.workers))

        def set_paused(is_paused: bool) -> None:
            session.is_paused = is_paused
            if is_paused:
                for worker in session.workers:
                    worker._end_poll()
            self._changes.notify()

        def is_alone() -> bool:
            return sum(worker._unsettled + worker._is_receiving for worker in session.workers) == len(leases)

        async def wait_for_others() -> None:
            for pause in range(1, _PAUSES_MAX + 1):
                set_paused(True)
                if await until(lambda: self._is_closing or is_alone(), pause_s) or pause == _PAUSES_MAX:
                    return
                set_paused(False)
                await until(lambda: self._is_closing, pause_s)

        turn = spawn(wait_for_others())
        handling = asyncio.gather(*(self._handle(lease, turn) for lease in leases))
        await turn
        await any_done(pause_s, handling)
        set_paused(False)
        await any_done(4 * pause_s, handling)
        session.is_isolating = False
        self._changes.notify()

    async def _handle(self, lease: Lease, turn: asyncio.Task[None] | None = None) -> None:
        message = self._job.wrap(lease)
        lease.on_abort.append(lambda: self._report_abort(lease, message))
        try:
            await lease.keep()
            if turn is not None:
                await turn
            if not self._is_closing and lease.abort_reason is None:
                await self._call_handler(lease, message)
            del self._running[lease]
            self._changes.notify()
            await self._settle(lease, message)
        except PhxQueueError as error:
            if error.code != "lease_lost" or lease.abort_reason is None:
                self._report(error, message)
        finally:
            lease.drop()
            self._unsettled -= 1
            self._changes.notify()

    async def _call_handler(self, lease: Lease, message: BaseMessage[Any]) -> None:
        """Waits until the lease has a choice. The two inner functions run where the handler does."""
        finished, post = self._running[lease], self.session.io.post
        is_decoded = False

        def call() -> object:
            nonlocal is_decoded
            # A blocked event loop may have delayed this call for long.
            if self._is_closing or lease.abort_reason is not None:
                raise Abandoned
            _ = message.body
            is_decoded = True
            return self._job.handler(message)

        def done(result: object, error: BaseException | None) -> None:
            if error is None:
                lease.choose(
                    "ack", result_fields(result) if lease.json.get("keep_results") and not lease.choice else {}
                )
            elif isinstance(error, Abandoned | KeyboardInterrupt):
                lease.choose("release")
            elif isinstance(error, asyncio.CancelledError) and lease.abort_reason is not None:
                lease.choose("nack", {"reason": to_reason(lease.abort_reason)})
            else:
                is_undecodable = not is_decoded and isinstance(error, PhxQueueError)
                lease.choose(
                    "nack", {"reason": to_reason(error), "dead": is_undecodable or isinstance(error, NonRetryableError)}
                )
                post(self._report, error, message)
            post(wake, finished)

        if cancel := self._runner.start(call, done, self._context.copy()):
            lease.on_abort.append(cancel)
        if self._job.timeout_s == math.inf:
            return await finished
        timer = self.session.io.loop.call_later(self._job.timeout_s, self._time_out, lease)
        await finished
        timer.cancel()

    def _time_out(self, lease: Lease) -> None:
        problem = (
            f"the handler did not finish within {self._job.timeout_s * 1000:.0f} ms: raise the worker's timeout_ms"
        )
        if not self._running[lease].done():
            self._give_up(lease, "nack", PhxQueueError("handler_timeout", problem))

    def _give_up(self, lease: Lease, action: str, reason: PhxQueueError) -> None:
        lease.choose(action, {"reason": to_reason(reason)} if action == "nack" else {})
        lease.abort(reason)
        wake(self._running[lease])

    async def _settle(self, lease: Lease, message: BaseMessage[Any]) -> None:
        """While the sends of an ack have no room, this keeps the lease, so that the handler need not run twice."""
        choice = lease.choice or ("release", {})
        for attempt, pause_s in enumerate(backoff(0.02)):
            try:
                return await lease.settle()
            except PhxQueueError as error:
                # The lease keeps its choice, unless the server has refused the sends of an ack.
                if lease.choice is not None:
                    raise
                if attempt == 0 or error.code not in FULL_CODES:
                    self._report(error, message)
                if error.code not in FULL_CODES:
                    lease.choose("nack", {"reason": to_reason(error.with_traceback(None))})
                elif not await self._changes.until(lambda: self._is_closing or lease.abort_reason, pause_s):
                    lease.choose(*choice)

    def _report_abort(self, lease: Lease, message: BaseMessage[Any]) -> None:
        if lease.abort_reason is not None and lease.abort_reason.code != "closed":
            self._report(lease.abort_reason, message)

    def _report(self, error: BaseException, message: BaseMessage[Any] | None) -> None:
        if self._job.on_error is None or self._done.done():
            what = "cannot receive, retrying" if message is None else f"message failed: {message!r}"
            logger.warning("%s: %s", what, error, exc_info=None if isinstance(error, PhxQueueError) else error)
            return

        def count() -> None:
            self._reports -= 1
            self._changes.notify()

        def done(_: object, failure: BaseException | None) -> None:
            if failure is not None and not isinstance(failure, Abandoned):
                logger.warning("on_error failed", exc_info=failure)
            self.session.io.post(count)

        self._reports += 1
        self._runner.start(functools.partial(self._job.on_error, error, message), done, self._context.copy())
