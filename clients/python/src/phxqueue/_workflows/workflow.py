"""One run of a workflow, as its handler sees it: takes each call of a step to its outcome, and judges the run's end.

The logic is written once, as coroutines that run where the handler does. In the blocking form they never yield.
"""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import threading
from collections.abc import Callable, Coroutine, Iterator
from concurrent.futures import Future
from typing import Any, TypeVar

from .._calls import Awaiting, block_on, wait_on
from .._claim_outcomes import is_claim_error
from .._delivery import Delivery
from .._errors import (
    PhxQueueError,
    Suspended,
    argument_error,
    checking_arguments,
    is_final,
    is_mistake,
    is_suspension,
    logger,
    mistake,
)
from .._io import complete, now
from .._json import Json
from .._working.runners import is_runner_thread
from .awaits import Awaits, skipped_wait_error
from .calls import UNDO_PREFIX, Scope, StepCall
from .changed_steps import THREADS_NOTE
from .errors import from_record, is_undecided, refuses_children, to_record, uncover
from .failures import Failure, Failures
from .halting import HaltingScheduler
from .journal import Journal, decode_value, undeclared_undo_error
from .plain_starts import PlainStarts
from .sends import find_lost_sends
from .tasks import Tasks
from .transactions import check_no_transaction
from .writer import NoRoom, Undecided

Result = TypeVar("Result")

# A cancellation gets this many turns of the event loop to pass from a handler to its tasks.
_CANCEL_TURNS = 30
# The nack after a timeout waits this long for the request that names its step.
_REPORT_S_MAX = 3

# The attempts of actions in which the current code runs, outermost first. They may belong to several messages.
_actions: contextvars.ContextVar[tuple[tuple[Workflow, Scope], ...]]
_actions = contextvars.ContextVar("phxqueue_steps", default=())
# Set in a worker's handlers, and in tasks that have called a step. `to_thread` passes it on, but an executor does not.
in_handler_context = contextvars.ContextVar("phxqueue_in_handler", default=False)
# The message that the current code has claimed last, outside of steps.
last_claimed: contextvars.ContextVar[Delivery | None] = contextvars.ContextVar("phxqueue_claimed", default=None)


class Workflow:
    """Any thread or task of the handler may call the methods."""

    scheduler_class = HaltingScheduler

    def __init__(self, message: Delivery, journal: Journal | None = None) -> None:
        self.message = message
        self.is_async = isinstance(message, Awaiting)
        self.journal = journal or Journal(message)
        self._lease = message._lease
        self._failures = Failures()
        self._awaits = Awaits()
        self._tasks = Tasks(self._lease)
        self.scheduler = self.scheduler_class(message, self.journal, self._failures, self._awaits, self._tasks)
        self.plain_starts = PlainStarts(message, self.journal, self.scheduler)
        self._names: set[str] = set()
        self._call_count = 0
        # By the name of its step: the request that stores an action's final error as a failed attempt.
        self._final_attempts: dict[str, Json] = {}
        # The first failure that is not final. No further step may follow it.
        self._passing_failure: Failure | None = None
        # The mistake for which this run fails, even if the handler catches the error.
        self.refusal: Exception | None = None
        # The error to report instead of CancelledError after a suspension has cancelled the handler.
        self._cancellation: BaseException | None = None
        self._has_ignored_suspension = False
        # The tasks and threads that have got `Suspended`. Their further calls come from `finally` blocks.
        self._stopped_callers: set[object] = set()
        self._has_reported_skip = False
        # The step with whose error the handler has ended.
        self.failed_step: str | None = None
        self.has_running_undo = False
        self._has_threads_note = THREADS_NOTE in self.journal.finished

    @property
    def last_attempt(self) -> bool:
        """After a final failure, the handler must decide as it did when that failure was new."""
        noted = self._find_scope().last_attempt
        return self.message._is_last_attempt if noted is None else noted[0]

    @property
    def current_step(self) -> str | None:
        """The name of the innermost step in which the caller runs."""
        call = self._find_scope().call
        return None if call is None else call.name

    @property
    def is_in_step(self) -> bool:
        """Whether the caller is the function or the iterable of a step."""
        return self._find_scope().call is not None

    @property
    def is_in_action(self) -> bool:
        """Like `is_in_step`, but also true in a thread that seems to work for a step."""
        return self.is_in_step or (
            self._is_foreign and (self.has_running_undo or bool(self.scheduler.list_own_actions()))
        )

    @property
    def _is_foreign(self) -> bool:
        return is_foreign_thread(is_async=self.is_async)

    def step(self, call: StepCall) -> Coroutine[Any, Any, Any]:
        """Returns the coroutine of a call."""
        self.message._session.check_process()
        if error := self._awaits.find_dropped():
            raise error
        self.message._report_if_late(call.label)
        with self.scheduler.lock:
            self._call_count += 1
            call.number, call.earlier_failures = self._call_count, len(self._failures)
            self.scheduler.branches.note_call(call.name)
        coroutine = self._step(call)
        # Python shows this name when it warns of a missing await.
        coroutine.__qualname__ = f"step {call.name or 'continue_as_new'}"  # type: ignore[attr-defined]
        call.is_foreign = self._is_foreign
        if self.is_async:
            if asyncio._get_running_loop() and (task := asyncio.current_task()) and not self.is_in_action:
                in_handler_context.set(True)
                self._awaits.add_task(task, call.name)
            if call.name not in self.journal.finished:
                self._awaits.add(call, coroutine)
        return coroutine

    async def write(self, call: StepCall, route: str, fields: Json, on_reply: Callable[[Json], None]) -> Json:
        """Makes a request for a running call. `on_reply` runs on the I/O thread, even if the caller is cancelled."""
        if timeout := call.scope.find_timeout():
            raise timeout
        if call.action is not None and call.action.stop is not None:
            raise call.action.stop
        outer_fields = call.outer_fields if route == "steps" else {}
        return await self.request(call, route, {"name": call.name, **fields, **outer_fields}, on_reply)

    async def request(
        self, call: StepCall, route: str, fields: Json, on_reply: Callable[[Json], None] = lambda _: None
    ) -> Json:
        """Like `write`, with exactly these fields."""
        is_spawn = route == "spawn"
        try:
            return await self._await(self.scheduler.write(call, route, self.scheduler.writer.encode(fields), on_reply))
        except PhxQueueError as error:
            if (lease_error := self.scheduler.find_lease_error(call)) and lease_error is not error:
                raise lease_error from None
            if lease_error is None and is_undecided(error, is_spawn=is_spawn):
                raise Undecided(error) from error
            call.is_refused = is_spawn and refuses_children(error)
            raise

    @contextlib.contextmanager
    def reading(self) -> Iterator[None]:
        """Encloses a read for the handler. It never suspends, so a lost lease fails it like a plain step."""
        try:
            with self.scheduler.reading():
                yield
        except (PhxQueueError, asyncio.CancelledError):
            if (loss := self._lease.abort_reason) is not None and self.message._host is not None:
                self._lease.choose("nack", {"reason": str(loss)}, loss)
            raise

    @contextlib.contextmanager
    def checking_call(self) -> Iterator[None]:
        """Encloses the checks of a step's arguments."""
        try:
            with checking_arguments():
                yield
        except Exception as error:
            self.note_mistake(error)
            raise

    def note_mistake(self, error: Exception) -> None:
        """An invalid call ends the run. A handler may still catch a full journal, and continue."""
        is_full = isinstance(error, PhxQueueError) and error.code == "workflow_limit"
        if is_mistake(error) and not is_full:
            self.refusal = self.refusal or error

    def needs_threads_note(self) -> bool:
        """Returns True once, if a later run could take a thread's step for one that it has skipped."""
        with self.scheduler.lock:
            if self._has_threads_note or not self.scheduler.list_own_actions():
                return False
            self._has_threads_note = True
            return True

    def note_failed_step(self, error: BaseException) -> None:
        """Sets `failed_step` for a handler that has raised `error`."""
        self.failed_step = self._failures.find_step(error)
        self._failures.silence_recorded()

    def free_names(self, action: Scope) -> None:
        """Lets the next attempt of an action call the steps of the last one."""
        with self.scheduler.lock:
            self._names.difference_update(action.names)

    def drain(self) -> Future[None]:
        """Notes that the handler has returned. Returns a future for the end of the steps that it has left running."""
        self._has_ignored_suspension = self._lease.is_suspended
        return self.scheduler.drain(has_failed=False)

    def check_return(self) -> BaseException | None:
        """Returns the error of a handler that has returned, if its ack would skip a step, a failure or a follow-up."""
        # The error would fail the other messages of a batch.
        if self._has_ignored_suspension and not self._lease.is_in_batch:
            problem = "the handler has returned while its message waits: let phxqueue.Suspended propagate"
            return argument_error(f"{problem}, and do not race a wait")
        if self._lease.is_suspended:
            return None
        if wait := self.scheduler.skipped_wait:
            return skipped_wait_error(wait, "returned")
        loss = self.find_ack_refusal() if self._lease.choice is None else None
        return loss or self._awaits.find_left_behind() or self._failures.find_unseen() or self._find_skipped_call()

    def _find_skipped_call(self) -> Exception | None:
        would_ack = self._lease.choice is None and not self.scheduler.is_halted
        return (self.scheduler.branches.find_divergence() or self._find_skipped_undo()) if would_ack else None

    def _find_skipped_undo(self) -> Exception | None:
        """The ack of a handler that returns early for a cancelled order would keep that order charged."""
        if not self._lease.defers_abort or (name := self.scheduler.branches.find_skipped_undo()) is None:
            return None
        return undeclared_undo_error(f'the handler has returned without calling step "{name}", which has an undo')

    def find_ack_refusal(self) -> Exception | None:
        """Returns the error because of which the message must not be acknowledged."""
        return self.refusal or find_lost_sends(self._lease)

    def explain(self, error: BaseException) -> BaseException:
        """Returns the error that counts for a handler that has raised `error`."""
        if self.refusal is not None and is_mistake(self.refusal) and isinstance(error, Exception):
            return self.refusal
        is_lost = isinstance(error, PhxQueueError) and error.code == "rolled_back" and not is_claim_error(error)
        if is_lost and self.scheduler.has_recorded:
            # A step may have written in the transaction that was left open, and a retry would skip it.
            return mistake(error)
        return (self._cancellation or error) if isinstance(error, asyncio.CancelledError) else error

    def original_of(self, error: Exception) -> Exception:
        """Returns the error of a call as its caller gets it."""
        return error if self.is_async else uncover(error)

    def is_final(self, error: BaseException) -> bool:
        """Whether every later run would end with this error too, so that a retry is useless."""
        return self._failures.has_recorded(error) or (is_final(error) and not self._failures.is_missing_queue(error))

    def fail(self, error: BaseException) -> Future[None]:
        """Notes that the attempt fails. Returns a future for the time when the nack may follow.

        The running actions are recorded first, so that the next attempt does not repeat them.
        """
        self.note_failed_step(error)
        name, drained = self.failed_step, self.scheduler.drain(has_failed=True)
        ends = [{"name": name, "then": "end"}] if name else []
        if self._lease.choice is not None or (drained.done() and not ends and not self._final_attempts):
            return drained
        is_dead = not self._lease.is_in_batch and self.is_final(error)
        session, writer, reported = self.message._session, self.scheduler.writer, Future[None]()

        async def report() -> None:
            if name:
                await self.plain_starts.record_late(name)
            # Without a report, the status lacks `failed_step`, or the next attempt runs the step again.
            for fields in ends if is_dead else [*self._list_final_attempts(), *ends]:
                with contextlib.suppress(PhxQueueError, NoRoom):
                    await writer.post_failure(fields, is_optional=True)
            complete(reported, None)

        drained.add_done_callback(lambda _: session.io.post(lambda: session.start(report())))
        return reported

    async def report_timeout(self, name: str) -> None:
        """Tells the server in which step the handler's time has run out. The nack reports a server that fails."""
        await self.plain_starts.record_late(name)
        path = f"/v1/queues/{self.message.queue}/step-failures"
        body = self.scheduler.writer.encode({"name": name, "then": "end"})
        with contextlib.suppress(PhxQueueError):
            await self.message._session.transport.request("POST", path, body, until=now() + _REPORT_S_MAX)

    def _list_final_attempts(self) -> list[Json]:
        """Returns the requests that keep the next run from trying the finally failed steps again.

        They are stored as failed attempts, which a redrive drops.
        """
        if self.message._is_last_attempt:
            return []
        return [fields for name, fields in self._final_attempts.copy().items() if name not in self.journal.finished]

    def note_claim(self) -> Scope:
        """Refuses further steps inside the caller's step, which has claimed the message in a database."""
        scope = self._find_scope()
        scope.has_claim = True
        return scope

    def record_start(self, call: StepCall) -> Future[None]:
        """Records the start of a running action, unless the server has it. The future does not fail."""
        session = self.message._session
        return session.io.submit(lambda: session.start(self.plain_starts.record_late(call.name)))

    def _find_scope(self) -> Scope:
        for workflow, scope in reversed(_actions.get()):
            if workflow.message is self.message and (not scope.has_ended or scope.timeout is not None):
                return scope
        return self.scheduler.handler

    async def _step(self, call: StepCall) -> Any:
        self._awaits.start(call)
        call.scope = self._find_scope()
        call.task = asyncio.current_task() if self.is_async else None
        if call.task is not None:
            self._tasks.add(call.task)
        entry: Json | None = None
        try:
            self._claim(call)
            self.scheduler.open(call)
            entry = await self._await_entry(call)
            if entry["kind"] == "failure":
                raise from_record(call.name, decode_value(entry["value"]))
            value = call.read(entry.get("value"))
            if call.scope.last_attempt is not None and call.number > call.scope.last_attempt[1]:
                call.scope.last_attempt = None
            return value
        except Suspended:
            self._report_skipped(call)
            await self._end_tasks(call)
            raise
        except asyncio.CancelledError:
            self._stop_at_loss(call)
            raise
        except Exception as error:
            if entry is None and not is_mistake(error) and self._stop_at_loss(call):
                await self._end_tasks(call)
                raise Suspended from None
            self._note_failure(call, self.original_of(error), entry)
            raise
        finally:
            self.scheduler.close(call)

    def _stop_at_loss(self, call: StepCall) -> bool:
        """Returns whether a failed call suspends the run, because its worker has lost or given up the lease.

        The server may still accept an ack, so the end of the lease must not depend on what the handler does next.
        """
        lease, loss = self._lease, self._lease.abort_reason
        if loss is None or self.message._host is None or call.is_nested:
            return False
        may_suspend = not lease.is_in_batch and (call.kind != "run" or call.backoff_ms is not None)
        if loss.code != "lease_lost":
            # The worker has chosen how the lease ends. The timeout of the last attempt is a failure.
            is_failure = loss.code == "handler_timeout" and self.message._is_last_attempt
            return may_suspend and not is_failure and not self.is_in_action
        if not may_suspend:
            lease.choose("nack", {"reason": str(loss)}, loss)
            return False
        lease.choose("release")
        # The worker cancels an async handler. A second cancellation would interrupt its `finally` blocks.
        lease.is_suspended, lease.task = True, None
        return True

    def _claim(self, call: StepCall) -> None:
        if error := self.scheduler.find_lease_error(call):
            raise error
        name, step, outer = call.name, call.label, call.scope.call
        self._check_order(call)
        action = "retry" if call.backoff_ms else {"run": "", "spawn": "", "continue": "run"}.get(call.kind, "wait")
        if action and self._lease.is_in_batch:
            problem = f"{step} cannot {action} in work_batch, which would stop the whole batch: use work"
            raise mistake(argument_error(problem))
        if outer is not None and outer.name.startswith(UNDO_PREFIX):
            raise mistake(
                argument_error(f"{step} cannot run inside an undo, which is a step itself: call its function")
            )
        if outer is not None and (action or call.is_spawn):
            raise mistake(argument_error(f'{step} cannot {action or "spawn"} inside step "{outer.name}": move it out'))
        self.journal.check_kind(name, call.kind)
        if call.kind == "run" and not self.is_async and name not in self.journal.finished:
            check_no_transaction(name)
        with self.scheduler.lock:
            if name and name in self._names:
                problem = f'the handler has used the step name "{name}" twice'
                # The handler needs no second call once a retry of its message has succeeded.
                if self._failures.will_retry(name):
                    raise argument_error(f"{problem}: to try a step again, give it a retry")
                raise mistake(argument_error(f"{problem}: give each step its own"))
            self._names.add(name)
            own_actions = self.scheduler.list_own_actions() if call.is_foreign else []
            for scope in (*call.scope.outwards(), *own_actions):
                if scope.call is not None:
                    scope.names.append(name)
        if (failed := self._passing_failure) and outer is None:
            # The next run tries the failed step again, and so may take the other branch of the handler too.
            failure = f"an unrecorded failure of step {failed.call.name!r}, which the next run tries again"
            remedy = "give that step a retry, or catch its error inside it"
            self.refusal = argument_error(f"{step} cannot follow {failure}: {remedy}")
            raise self.refusal from failed.error

    def _check_order(self, call: StepCall) -> None:
        """Refuses a call because of what its caller has done before."""
        if not call.is_nested and (refusal := self.refusal or self.message._claims.find_fatal_error()):
            raise refusal
        if call.scope.has_claim if call.is_nested else self._lease.has_claim:
            problem = f"{call.label} cannot follow a claim"
            raise mistake(argument_error(f"{problem}: give its transaction a step.run of its own"))

    async def _await_entry(self, call: StepCall) -> Json:
        while True:
            if not call.turn.done():
                self.scheduler.block(call)
            turn = await self._await(call.turn)
            if isinstance(turn, BaseException):
                raise turn
            if turn != "start":
                return turn
            call.turn = Future()
            await self._perform(call)

    async def _perform(self, call: StepCall) -> None:
        outer, call.action = _actions.get(), Scope(call)
        _actions.set((*outer, (self, call.action)))
        try:
            if call.task is not None:
                # A task that was started eagerly has joined its group only after its call.
                self._tasks.add(call.task)
            action = self._attempt(call)
            await (self._tasks.outlast_failures(action) if self.is_async and self._tasks.has_groups else action)
        except Exception as error:
            if not self.scheduler.fail(call, self.original_of(error)):
                raise
        finally:
            call.action.has_ended = True
            _actions.set(outer)

    async def _attempt(self, call: StepCall) -> None:
        """Notes a final error at once, because the caller may be cancelled, or its handler may have failed already."""
        assert call.perform is not None
        try:
            await call.perform(call)
        except Exception as caught:
            if call.action is not None and call.action.stop is not None and not self.scheduler.find_lease_error(call):
                raise Undecided(call.action.stop) from caught
            error = self.original_of(caught)
            is_lasting = call.kind == "run" and is_final(error) and not is_mistake(error)
            if is_lasting and not self.scheduler.find_lease_error(call):
                attempt = {"attempt": call.failed_attempts + 1, "error": to_record(error)}
                self._final_attempts[call.name] = {"name": call.name, "then": "retry", "final": True, **attempt}
            raise

    def _note_failure(self, call: StepCall, error: Exception, entry: Json | None) -> None:
        """Decides whether a failure is final. `entry` is set if the error comes from the journal."""
        failure, was_last = Failure(call, error, is_final=False), self.message._is_last_attempt
        is_wrong = is_mistake(error) and not call.is_refused
        is_last = call.is_refused or (was_last and not call.is_inside_retry)
        if entry is not None:
            failure.is_final = failure.is_recorded = True
            recorded = decode_value(entry["value"]) if entry["kind"] == "failure" else {}
            was_last = recorded.get("last_attempt", was_last and self.message.attempt == 1)
        elif is_wrong:
            self.note_mistake(error)
        elif error is self.refusal or call.kind == "continue" or self.scheduler.find_lease_error(call):
            pass
        elif call.name not in self.journal.finished and (is_last or is_final(error)):
            failure.is_final = True
            failure.fields = {"name": call.name, "then": "continue", "kind": call.kind}
            failure.fields["error"] = to_record(error, is_caught=True)
            failure.fields |= {"last_attempt": was_last, **call.outer_fields}
        elif not call.is_nested:
            self._passing_failure = self._passing_failure or failure
        call.scope.last_attempt = (was_last, self._call_count) if failure.is_final else None
        self.scheduler.note_failure(failure)

    def _report_skipped(self, call: StepCall) -> None:
        """Reports the code beside a wait that the suspension has cut off. The wait may depend on its steps."""
        caller, suspended = call.task or threading.get_ident(), self.scheduler.suspended_calls
        is_first, is_known = not self._stopped_callers, caller in self._stopped_callers
        self._stopped_callers.add(caller)
        if not suspended or is_known or self._has_reported_skip:
            return
        waiting = f"while its message waits at {next(iter(suspended)).label}"
        remedy = "only steps delay a wait, so put the I/O beside it into a step"
        if call not in suspended:
            # After the worker has cancelled the handler, such a call comes from a `finally` block.
            if self._cancellation is None:
                self._has_reported_skip = True
                self.scheduler.report(argument_error(f"the handler has called {call.label} {waiting}: {remedy}"))
        elif is_first and self._lease.task is not None:
            callers = {each.task for each in suspended}
            if busy := self._tasks.find_busy(self._lease.task, callers.__contains__):
                name = getattr(busy.get_coro(), "__qualname__", busy.get_name())
                logger.warning("%r cancels its task %s %s: %s", self.message, name, waiting, remedy)

    async def _end_tasks(self, call: StepCall) -> None:
        """Cancels a handler whose message another task has suspended, because it would continue without a lease."""
        if call.task is None or call.is_nested:
            return
        handler = self._lease.task
        if call.task is not handler and self.message._host is not None:
            call.task.add_done_callback(_ignore_suspension)
        if handler is None or not self._lease.is_suspended or self.scheduler.is_blocked_in_call(handler):
            self._lease.task = None if handler is call.task else handler
            return
        self._lease.task, self._cancellation = None, Suspended()
        handler.cancel()
        if not self.scheduler.has_lone_wait:
            return
        problem = "the handler does not await the wait that has suspended its message"
        self._cancellation = argument_error(f"{problem}: limit a wait with timeout_ms instead of a race")
        try:
            for _ in range(_CANCEL_TURNS):
                await asyncio.sleep(0)
        except asyncio.CancelledError:
            # `await`, `gather` and `TaskGroup` pass a cancellation on. `asyncio.wait` does not.
            self._cancellation = Suspended()

    async def _await(self, future: Future[Result]) -> Result:
        if not self.is_async:
            return block_on(future)
        return future.result() if future.done() else await wait_on(future)


def finish_blocking(coroutine: Coroutine[Any, Any, Result]) -> Result:
    """Runs the coroutine of a blocking step."""
    try:
        coroutine.send(None)
    except StopIteration as end:
        value: Result = end.value
        return value
    except RuntimeError as caught:
        error = uncover(caught)
    else:
        raise AssertionError("a blocking step has yielded")
    raise error


def is_foreign_thread(*, is_async: bool) -> bool:
    """Whether the caller is a thread of the application's own, which inherits no context variables."""
    if in_handler_context.get():
        return False
    if is_async:
        return asyncio._get_running_loop() is None
    return not is_runner_thread() and threading.current_thread() is not threading.main_thread()


def _ignore_suspension(task: asyncio.Task[Any]) -> None:
    """Keeps asyncio from logging the task's `Suspended` as an exception that was never retrieved."""
    if not task.cancelled() and (error := task.exception()) is not None and not is_suspension(error):
        logger.warning("a task has failed after its workflow had stopped", exc_info=error)


def remove_handled_id(headers: Json, queue: str) -> None:
    """Removes the `outbox-id` that a step or a claimant has copied to its own queue, where an inbox would skip it."""
    for message in (last_claimed.get(), *(workflow.message for workflow, _ in _actions.get())):
        if message and message.queue == queue and message.headers.get("outbox-id") == headers.get("outbox-id"):
            headers.pop("outbox-id", None)


def is_in_held_workflow() -> bool:
    """Whether the caller belongs to a step whose message is unsettled. A worker waits for it even after the handler."""
    return any(workflow._lease.timer is not None for workflow, _ in _actions.get())
