"""Takes the messages that a worker has leased through its handler, and settles them. It runs on the I/O thread."""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import functools
import math
from collections import deque
from collections.abc import Awaitable, Callable
from concurrent.futures import Future
from dataclasses import dataclass
from typing import Any

from . import _tracing as tracing
from ._delivery import Host
from ._errors import FULL_CODES, PhxQueueError, closed_error, is_final, is_suspension, logger, members_of
from ._io import any_done, backoff, spawn, wake
from ._lease import Lease, keep_all, renew_all
from ._message import BaseMessage, result_fields, to_reason
from ._repeats import Repeats, settle_repeatedly
from ._room import WaitingAcks
from ._runners import Abandoned, LoopRunner, Runner
from ._session import Session, has_level_5
from ._starts import CallTimer, Stall
from ._supervisor import Supervisor
from ._workflow import Workflow

# How many more calls of hooks than handlers may run at once. A batch must not get a thread for each message.
_EXTRA_REPORTS_MAX = 32
# The worker waits for a hook as long as for a handler, but at least for this long.
_HOOK_S_MIN = 30
# How long a message is postponed if its follow-ups have no room, and the worker cannot keep it.
_NO_ROOM_DELAY_MS = 30_000
# How long a final failure waits for the answer whether its message has been aborted.
_ABORT_CHECK_S = 2


@dataclass(frozen=True)
class Batching:
    """How `Queue.work_batch` fills its batches."""

    size: int
    wait_s: float


@dataclass(frozen=True)
class Job:
    """The checked arguments of `Queue.work` or `Queue.work_batch`."""

    path: str
    # The fields of each receive.
    fields: dict[str, object]
    concurrency: int
    timeout_s: float
    batching: Batching | None
    wrap: Callable[[Lease], BaseMessage[Any]]
    handler: Callable[[Any], object]
    on_error: Callable[[BaseException, Any], object] | None
    on_dead_letter: Callable[[BaseException, Any], object] | None
    supervisor: Supervisor | None = None
    throws_on_abort: bool = False


class Held:
    """A message that a worker holds."""

    __slots__ = ("finished", "key", "later", "lease", "message", "timed_out_step")

    def __init__(self, lease: Lease, message: BaseMessage[Any]) -> None:
        self.lease = lease
        self.message = message
        # Messages with equal values here must be handled in order.
        self.key: object = lease if message.key is None else (message.tenant, message.key)
        # The next message of the key, if the worker holds it too.
        self.later: Held | None = None
        # Resolving this future stops the wait for the handler, or for the earlier messages of the key.
        self.finished: asyncio.Future[None] | None = None
        # The step that was running when the handler's time ran out.
        self.timed_out_step: str | None = None


@dataclass(frozen=True)
class _Settlement:
    """The settlement of a message for which the later ones of its key wait."""

    lease: Lease
    # The task of `Handling._finish`.
    task: asyncio.Task[bool]

    @property
    def has_lost_ack(self) -> bool:
        """Whether the handler has succeeded, but the lease is gone. Only the server knows if the later leases are too.

        They outlast a cancel, so their acks are sent. After an expiry, the server refuses those.
        """
        return self.lease.action == "ack" and self.lease.loss is not None


class Handling:
    """Calls the functions that an application has given to one worker: its codec, its handler and its hooks."""

    def __init__(
        self,
        session: Session,
        job: Job,
        runner: Runner,
        context: contextvars.Context,
        is_closing: Callable[[], bool],
        gives_up: Callable[[], bool],
    ) -> None:
        # The messages whose handlers run or have yet to start.
        self.running: set[Held] = set()
        self.unsettled = 0
        self.reports = 0
        # The number of messages and calls of hooks that have ended.
        self.ended = 0
        self.waiting_acks = WaitingAcks()
        self.stall = Stall(session, runner, is_closing)
        self._stopped: asyncio.Future[None] = session.io.loop.create_future()
        self._session = session
        self._job = job
        self._runner = runner
        self._context = context
        self._is_closing = is_closing
        self._gives_up = gives_up
        self._changes = session.changes
        self._host = Host(runner, job.throws_on_abort, is_closing)
        self._is_closed = False
        self._has_asked_for_level = False
        # The calls of hooks that have yet to start, each with the name of its option and what follows its end.
        self._waiting_reports: deque[tuple[str, Callable[[], object], Callable[[], object] | None]] = deque()

    def hold(self, lease: Lease) -> Held:
        """Takes charge of a message, which must then be passed to `handle`."""
        held = Held(lease, self._job.wrap(lease))
        held.message._report, held.message._host = self.report, self._host
        lease.is_unstarted = True
        lease.is_in_batch = self._job.batching is not None
        lease.on_abort.append(lambda: self._note_loss(held))
        self.running.add(held)
        self.unsettled += 1
        return held

    def count_without_slots(self) -> int:
        """Counts the workflows that wait for room for a value, and the later messages of their keys."""
        if not self._host.without_room:
            return 0
        leases = set(self._host.without_room.values())
        keys = {held.key for held in self.running if held.lease in leases}
        return sum(held.key in keys for held in self.running)

    async def handle_one(self, held: Held) -> None:
        """Does what `handle` does for a single message, at a lower cost."""
        await keep_all([held.lease])
        if held.lease.needs_confirmation(self.unsettled):
            await self._confirm([[held]])
        if self._may_start(held) and not self.stall.is_active:
            await self._call([held])
        self.running.remove(held)
        self._changes.notify()
        await self._finish(held, None)

    async def handle(self, calls: list[list[Held]], turn: asyncio.Task[None] | None = None) -> None:
        """Makes one call of the handler after the other, and returns once all settlements have begun.

        Once a message is not acknowledged, the later ones of its key are given back.
        """
        _link_keys(calls)
        await keep_all([held.lease for call in calls for held in call])
        if turn is not None:
            await turn
        # By key: the last settlement that may be something other than an ack.
        doubts: dict[object, _Settlement] = {}
        stopped_keys: set[object] = set()
        confirmed_index = 0
        for index, call in enumerate(calls):
            for held in call:
                if held.key in doubts and not await self._may_follow(held, doubts[held.key].task):
                    held.lease.choose("release")
            if any(held.lease.needs_confirmation(self.unsettled) for held in call):
                # One request also covers the calls that are likely to start before its reply is out of date.
                await self._confirm(calls[index : index + 2 * (index - confirmed_index) + 1])
                confirmed_index = index
            if any(map(self._may_start, call)) and not self.stall.is_active:
                await self._call(call)
            for held in call:
                self.running.remove(held)
                settling = spawn(self._finish(held, doubts.get(held.key)))
                is_failure = held.lease.action != "ack"
                is_doubtful = is_failure or held.lease.sends or held.lease.abort_reason is not None
                # The messages behind a failure all wait for that one, so that their releases share a request.
                if is_doubtful and held.key not in stopped_keys:
                    doubts[held.key] = _Settlement(held.lease, settling)
                if is_failure:
                    stopped_keys.add(held.key)
            self._changes.notify()

    def stop(self) -> None:
        """Ends the waits for a confirmation and for room, once the worker is closing."""
        wake(self._stopped)

    def wind_down(self) -> None:
        """Asks the workflows to give their messages back once their running steps have ended."""
        for held in self.running:
            held.lease.is_winding_down = True

    def interrupt(self) -> None:
        """Stops waiting for the handlers, and gives their messages back."""
        _give_up(list(self.running), "release", closed_error())

    def close(self) -> None:
        """Frees the runner. Later failures go to the logger."""
        self._is_closed = True
        self._runner.close()

    def report(self, error: BaseException, *messages: BaseMessage[Any] | None) -> None:
        """Passes a failure to `on_error` for each of its messages, or else logs it once. A receive has None."""
        if (on_error := self._job.on_error) is None or self._is_closed:
            others = f" and {len(messages) - 1} more" if len(messages) > 1 else ""
            what = "cannot receive, retrying" if messages[0] is None else f"message failed: {messages[0]!r}{others}"
            logger.warning("%s: %s", what, error, exc_info=None if isinstance(error, PhxQueueError) else error)
            return
        self._waiting_reports += (
            ("on_error", functools.partial(on_error, error, message), None) for message in messages
        )
        self._start_reports()

    def report_dead_letter(self, error: BaseException, message: BaseMessage[Any]) -> None:
        """Calls `on_dead_letter`."""
        if (on_dead_letter := self._job.on_dead_letter) is not None:
            supervisor = self._job.supervisor
            on_end = None if supervisor is None else supervisor.begin_hook(message._lease.json, error)
            self._waiting_reports.append(("on_dead_letter", functools.partial(on_dead_letter, error, message), on_end))
            self._start_reports()

    def _start_reports(self) -> None:
        reports_max = self._job.concurrency + _EXTRA_REPORTS_MAX
        while not self._is_closed and self._waiting_reports and self.reports < reports_max:
            self._start_report(*self._waiting_reports.popleft())

    def _start_report(self, name: str, call: Callable[[], object], on_end: Callable[[], object] | None) -> None:
        """A hook that hangs is left running, but must not hold up later hooks or `close`."""
        limit_s, has_ended = max(self._job.timeout_s, _HOOK_S_MIN), False

        def end(has_run: bool) -> None:
            nonlocal has_ended
            if has_ended:
                return
            has_ended = True
            if timer is not None:
                timer.cancel()
            if on_end is not None and has_run:
                on_end()
            self.reports -= 1
            self.ended += 1
            self._start_reports()
            self._changes.notify()

        def time_out() -> None:
            logger.warning("%s did not finish within %.0f ms, so the worker stops waiting", name, limit_s * 1000)
            if self._job.supervisor is not None:
                self._job.supervisor.time_out_hook(name)
            end(True)

        def done(_: object, failure: BaseException | None) -> None:
            if failure is not None and not isinstance(failure, Abandoned):
                logger.warning("%s failed", name, exc_info=failure)
            self._session.io.post(end, not isinstance(failure, Abandoned))

        self.reports += 1
        timer = None if limit_s == math.inf else self._session.io.loop.call_later(limit_s, time_out)
        self._runner.start(call, done, self._context.copy())

    def _note_loss(self, held: Held) -> None:
        if held.lease.abort_reason is not None and held.lease.abort_reason.code == "lease_lost":
            self.report(held.lease.abort_reason, held.message)
            # Nothing extends the lease any more, so its release cannot wait for the message's turn.
            if held.lease.is_unstarted and held.lease.timer is None and held.lease.choice is None:
                spawn(self._give_back(held.lease))

    async def _give_back(self, lease: Lease) -> None:
        """Releases a message until a server answers or the worker stops."""
        with contextlib.suppress(PhxQueueError):
            await settle_repeatedly(lease, self._gives_up)

    def _may_start(self, held: Held) -> bool:
        return not self._is_closing() and held.lease.choice is None and held.message.abort_reason is None

    async def _may_follow(self, held: Held, earlier: asyncio.Task[bool]) -> bool:
        """Waits for the settlement of an earlier message of the key, unless that has been refused."""
        if not earlier.done() and held.lease not in self.waiting_acks:
            held.finished = self._session.io.loop.create_future()
            ends: list[asyncio.Future[Any]] = [earlier, held.finished]
            await asyncio.wait(ends, return_when=asyncio.FIRST_COMPLETED)
        return held.lease not in self.waiting_acks and earlier.done() and earlier.result()

    async def _confirm(self, calls: list[list[Held]]) -> None:
        """Asks whether messages that have waited are still wanted. If no server can say, they start anyway."""
        if waiting := [held for call in calls for held in call if self._may_start(held)]:
            await any_done(math.inf, spawn(renew_all([held.lease for held in waiting])), self._stopped)

    async def _call_in_turn(self, call: list[Held], supervisor: Supervisor) -> None:
        leases = [held.lease for held in call]
        try:
            if await supervisor.take_turn(leases):
                await self._confirm([call])
            if any(map(self._may_start, call)):
                await self._call_handler(call)
        finally:
            supervisor.end_turn(leases)

    def _call(self, call: list[Held]) -> Awaitable[None]:
        supervisor = self._job.supervisor
        return self._call_handler(call) if supervisor is None else self._call_in_turn(call, supervisor)

    async def _call_handler(self, call: list[Held]) -> None:
        """Waits until each lease has a choice. The inner functions run where the handler does."""
        loop, job, supervisor = self._session.io.loop, self._job, self._job.supervisor
        finished: asyncio.Future[None] = loop.create_future()
        started: list[Held] = []
        end_span: tracing.End | None = None
        timer = CallTimer(
            [held.lease for held in call],
            self.unsettled,
            job.timeout_s,
            self.stall,
            finished,
            # A reference to `timer` would form a cycle, which keeps the messages until the garbage collector runs.
            lambda expired: self._time_out(started or call, expired),
        )
        for held in call:
            held.lease.timer = timer

        def run() -> object:
            nonlocal end_span
            if not timer.start():
                raise Abandoned
            if supervisor is not None:
                supervisor.begin_call(timer)
            started.extend(self._select(call))
            if not started or (supervisor is not None and not supervisor.admit(len(started))):
                raise Abandoned
            messages = [held.message for held in started]
            if job.batching is None and isinstance(self._runner, LoopRunner):
                started[0].lease.task = asyncio.current_task()
            if tracing.tracer is not None:
                end_span = tracing.tracer.process(messages, self._session.transport.url, job.batching is not None)
            return job.handler(messages if job.batching else messages[0])

        def done(result: object, error: BaseException | None) -> None:
            call[0].lease.task = None
            if error is not None and not timer.has_started:
                # A handler that has not run, for example for lack of a thread, has not failed.
                if not isinstance(error, Abandoned | asyncio.CancelledError):
                    self._session.io.post(self.stall.begin, error)
                error = Abandoned()
            workflows = [held.message._workflow for held in started if held.message._workflow is not None]
            drains = [each.drain() for each in workflows] if workflows and error is None else None
            if drains is None or all(each.done() for each in drains):
                return conclude(workflows, result, error)

            def resume() -> None:
                if not finished.done():
                    self._runner.start(lambda: None, lambda *_: conclude(workflows, result, None), self._context.copy())
                elif supervisor is not None:
                    supervisor.end_call(timer)

            # The steps that the handler has left running may still fail it.
            self._session.io.post(self._call_after, drains, resume)

        def conclude(workflows: list[Workflow], result: object, error: BaseException | None) -> None:
            ends: list[Future[None]] = []
            try:
                for workflow in workflows:
                    error = workflow.check_return() if error is None else workflow.explain(error)
                if workflows and error is not None:
                    ends = [workflow.fail(error) for workflow in workflows]
                has_suspended = is_suspension(error) and any(
                    held.lease.is_suspended or held.lease.is_given_back for held in started
                )
                self._conclude(started or call, result, Abandoned() if has_suspended else error)
                if end_span is not None:
                    end_span(None if has_suspended else error)
            finally:
                if supervisor is not None:
                    supervisor.end_call(timer)
                self._session.io.post(self._call_after, ends, wake, finished)

        cancel = self._runner.start(run, done, self._context.copy())
        if cancel is not None and len(call) > 1:
            cancel = _once_all_have_ended(call, cancel)
        for held in call:
            held.finished = finished
            if cancel is not None:
                held.lease.on_abort.append(cancel)
        await finished
        timer.cancel()

    def _call_after(self, ends: list[Future[None]], function: Callable[..., object], *args: object) -> None:
        if ends:
            ends.pop().add_done_callback(lambda _: self._session.io.post(self._call_after, ends, function, *args))
        else:
            function(*args)

    def _select(self, call: list[Held]) -> list[Held]:
        """Decodes the bodies, and returns the messages that the handler gets. A blocked event loop may delay this."""
        refusals: dict[Held, PhxQueueError] = {}
        for held in filter(self._may_start, call):
            try:
                _ = held.message.body
            except PhxQueueError as error:
                refusals[held] = error
        # A message may have been aborted while a slow codec ran.
        selected, stopped_keys = [], set()
        for held in call:
            if held.key not in stopped_keys and self._may_start(held):
                if held not in refusals:
                    held.lease.is_unstarted = False
                    selected.append(held)
                    continue
                held.lease.choose("nack", {"reason": to_reason(refusals[held]), "dead": True}, refusals[held])
                self._session.io.post(self.report, refusals[held], held.message)
            held.lease.choose("release")
            stopped_keys.add(held.key)
        return selected

    def _conclude(self, call: list[Held], result: object, error: BaseException | None) -> None:
        """Chooses how the leases end that the handler has not settled itself."""
        first = call[0].lease
        action, fields = "nack", {}
        if error is None:
            keeps_result = self._job.batching is None and first.json.get("keep_results") and not first.choice
            action, fields = "ack", result_fields(result, call[0].message._report_omission) if keeps_result else {}
            for held in call:
                held.message._on_late_call = self.report
        elif isinstance(error, Abandoned):
            action = "release"
        elif isinstance(error, asyncio.CancelledError) and (
            stop_reason := next((held.lease.abort_reason for held in call if held.lease.abort_reason), None)
        ):
            error, fields = stop_reason, {"reason": to_reason(stop_reason)}
        else:
            members = members_of(error)
            # The error of a batch does not say which message is at fault.
            fields = {"reason": to_reason(error), "dead": len(call) == 1 and _is_final(call[0], error)}
            call = _release_bystanders(call, members)
            # A handler may raise the reason for which the worker has given up its message, which is no further failure.
            if failed := [held.message for held in call if not all(_is_own_abort(held, each) for each in members)]:
                self._session.io.post(self.report, error, *failed)
        for held in call:
            held.lease.choose(action, fields, error)

    def _time_out(self, call: list[Held], timer: CallTimer) -> None:
        limit_ms = self._job.timeout_s * 1000
        problem = f"the handler did not finish within {limit_ms:.0f} ms: raise the worker's timeout_ms"
        error = PhxQueueError("handler_timeout", problem)
        messages = [held.message for held in call if held.lease.abort_reason is None]
        self._session.has_timed_out = True
        if self._job.supervisor is not None:
            self._job.supervisor.time_out(timer)
        for held in call:
            if held.message._workflow is not None and held.lease.choice is None and held.lease.abort_reason is None:
                held.timed_out_step = held.message._workflow.scheduler.find_running_step()
        _give_up(call, "nack", error)
        # A report may let other threads run, so it comes after the actions have been told to stop.
        if messages:
            self.report(error, *messages)

    async def _finish(self, held: Held, earlier: _Settlement | None) -> bool:
        """Settles a message after an earlier one of its key, and returns whether the later ones may follow."""
        lease, is_in_order = held.lease, True
        try:
            is_in_order = earlier is None or await earlier.task or earlier.has_lost_ack
            if not is_in_order:
                lease.withdraw()
            elif held.timed_out_step is not None and held.message._workflow is not None:
                await held.message._workflow.report_timeout(held.timed_out_step)
            await (self._settle(held) if self._job.on_dead_letter is None else self._settle_with_hook(held))
            return is_in_order and lease.action == "ack" and lease.abort_reason is None
        except PhxQueueError as error:
            # The server takes back the messages that follow a failed one of their key.
            if error.code != "lease_lost" or (is_in_order and lease.abort_reason is None):
                self.report(error, held.message)
            return False
        finally:
            lease.drop()
            self.waiting_acks.discard(lease)
            self.unsettled -= 1
            self.ended += 1
            self._changes.notify()

    async def _settle_with_hook(self, held: Held) -> None:
        """Calls `on_dead_letter` once the server has stored a final failure."""
        lease = held.lease
        if _is_dead_letter(held) and held.message.queue not in self._session.level_5_queues:
            # The failure of an aborted message makes no dead letter. Below feature level 5, only an extension tells.
            await any_done(_ABORT_CHECK_S, asyncio.gather(renew_all([lease]), self._ask_for_level(held.message.queue)))
        await self._settle(held)
        if _is_dead_letter(held) and lease.choice is not None and not lease.has_ended_aborted:
            reason = lease.choice[1].get("reason", "the handler has called nack")
            error = PhxQueueError("message_failed", reason) if lease.failure is None else lease.failure
            self.report_dead_letter(error, held.message)

    async def _ask_for_level(self, queue: str) -> None:
        """Asks only once, so that an older cluster does not get a further request for each dead letter."""
        if not self._has_asked_for_level:
            self._has_asked_for_level = True
            if await has_level_5(self._session.transport, self._job.path):
                self._session.level_5_queues.add(queue)

    async def _settle(self, held: Held) -> None:
        """Keeps trying while the sends of an ack have no room, or while `Repeats` allows it."""
        lease, repeats = held.lease, None
        choice = lease.choice or ("release", {})
        for attempt, pause_s in enumerate(backoff(0.02)):
            try:
                return await lease.settle()
            except PhxQueueError as error:
                # The lease keeps its choice, unless the server has refused the sends of an ack.
                if lease.choice is not None:
                    repeats = repeats or Repeats(lease)
                    if not repeats.may_help(error, self._gives_up()):
                        raise
                    # If too many messages wait already, this one keeps its slot.
                    self._free_slot(held)
                    if attempt == 0:
                        self.report(error, held.message)
                    await self._session.transport.pause(pause_s)
                    continue
                if attempt == 0 or error.code not in FULL_CODES:
                    self.report(error, held.message)
                if error.code not in FULL_CODES:
                    lease.choose("nack", {"reason": to_reason(error.with_traceback(None))}, error)
                elif not self._free_slot(held):
                    lease.choose("release", {"delay_ms": _NO_ROOM_DELAY_MS})
                elif not await any_done(pause_s, self._stopped) and lease.abort_reason is None:
                    lease.choose(*choice)

    def _free_slot(self, held: Held) -> bool:
        """Frees the slots of a message and of the later ones of its key. Returns False if too many wait already."""
        if held.lease in self.waiting_acks:
            return True
        if self.waiting_acks.is_full:
            return False
        each: Held | None = held
        while each is not None:
            self.waiting_acks.add(each.lease)
            # After a plain ack, the handler of the next message may already be running.
            if each.finished is not None and each.lease.timer is None:
                wake(each.finished)
            each = each.later
        self._changes.notify()
        return True


def _link_keys(calls: list[list[Held]]) -> None:
    last: dict[object, Held] = {}
    for call in calls:
        for held in call:
            if earlier := last.get(held.key):
                earlier.later = held
            last[held.key] = held


def _is_dead_letter(held: Held) -> bool:
    """Whether the chosen settlement makes a dead letter."""
    action, fields = held.lease.choice or ("release", {})
    is_last, workflow = held.message._is_last_attempt or bool(fields.get("dead")), held.message._workflow
    is_aborted = held.lease.abort_request is not None if workflow is None else workflow.is_aborted
    return action == "nack" and is_last and not is_aborted


def _is_final(held: Held, error: BaseException) -> bool:
    if (workflow := held.message._workflow) is None:
        return is_final(error)
    # If the server has missed the report of an abort, the next run repeats it.
    return not workflow.ends_aborted and (is_final(error) or workflow.is_final(error))


def _is_own_abort(held: Held, error: BaseException) -> bool:
    lease, workflow = held.lease, held.message._workflow
    if error is lease.abort_request or error is lease.abort_reason:
        return True
    return workflow is not None and workflow.is_abort(error)


def _release_bystanders(call: list[Held], errors: list[BaseException]) -> list[Held]:
    """Returns the messages that fail. If only aborts and lost leases have stopped a batch, it releases the others."""
    owners = {
        id(reason): held
        for held in call
        for reason in (held.lease.abort_request, held.lease.abort_reason, held.lease.loss)
        if reason is not None
    }
    stopped = {owners.get(id(error)) or owners.get(id(error.__cause__)) for error in errors}
    if None in stopped:
        return call
    for held in call:
        if held not in stopped:
            held.lease.choose("release")
    return [held for held in call if held in stopped]


def _once_all_have_ended(call: list[Held], cancel: Callable[[], object]) -> Callable[[], None]:
    """Delays a cancellation, because one lost lease must not cost the others of its batch an attempt."""
    open_leases = [held.lease for held in call]

    def check() -> None:
        while open_leases and (open_leases[-1].abort_reason or open_leases[-1].choice):
            open_leases.pop()
            if not open_leases:
                cancel()

    return check


def _give_up(call: list[Held], action: str, reason: PhxQueueError) -> None:
    fields = {"reason": to_reason(reason)} if action == "nack" else {}
    # A handler that sees the first abort could otherwise return and acknowledge the other messages.
    for held in call:
        held.lease.choose(action, fields, reason)
    for held in call:
        held.lease.abort(reason)
        if held.finished is not None:
            wake(held.finished)
