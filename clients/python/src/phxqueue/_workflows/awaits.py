"""Notices the steps and tasks that an async handler has not awaited. A payment must not pass its approval."""

import asyncio
import inspect
import weakref
from collections.abc import Coroutine
from typing import Any

from .._errors import PhxQueueError, argument_error, mistake
from .calls import StepCall


class Awaits:
    """Knows the coroutines of the unrecorded calls that have not started, and the tasks that have called steps."""

    def __init__(self) -> None:
        self._coroutines: dict[StepCall, Coroutine[Any, Any, Any]] = {}
        # The latest wait before each of those calls.
        self._earlier_waits: dict[StepCall, StepCall] = {}
        self._last_wait: StepCall | None = None
        self._forgotten: StepCall | None = None
        # The name of the latest step of each task.
        self._tasks: dict[asyncio.Task[Any], str] = {}

    def add(self, call: StepCall, coroutine: Coroutine[Any, Any, Any]) -> None:
        """Notes a call that the journal lacks."""
        self._coroutines[call] = coroutine
        if self._last_wait is not None and self._is_unstarted(self._last_wait):
            self._earlier_waits[call] = self._last_wait
        if call.is_wait or call.kind == "continue":
            self._last_wait = call

    def add_task(self, task: asyncio.Task[Any], name: str) -> None:
        """Notes that a task has called a step."""
        self._tasks[task] = name

    def start(self, call: StepCall) -> None:
        """Notes that a call is being awaited."""
        self._coroutines.pop(call, None)

    def find_dropped(self) -> PhxQueueError | None:
        """Returns an error if the handler has dropped its latest call, or has passed an earlier one."""
        call = next(reversed(self._coroutines), None)
        if call and self._is_unstarted(call):
            # The coroutine survives this only if the handler can still await it.
            reference = weakref.ref(self._coroutines.pop(call))
            if coroutine := reference():
                self._coroutines[call] = coroutine
            else:
                self._forgotten = call
        return self._to_error()

    def find_passed(self, call: StepCall) -> PhxQueueError | None:
        """Returns an error if an action would pass a wait that a variable holds, as in `paid = step.wait_for(...)`."""
        wait = self._earlier_waits.pop(call, None)
        if wait is not None and call.perform is not None and self._is_unstarted(wait):
            self._forgotten = self._forgotten or wait
        return self._to_error()

    def find_unstarted_before(self, call: StepCall) -> PhxQueueError | None:
        """Returns an error if a call that ends the run would pass an earlier one.

        Ask only when nothing else is open, because until then the earlier call may wait for a semaphore.
        """
        earlier = [each for each in self._coroutines.copy() if each.number < call.number]
        self._forgotten = self._forgotten or next(filter(self._is_unstarted, earlier), None)
        return self._to_error()

    def find_left_behind(self) -> PhxQueueError | None:
        """Returns the error of a handler that has returned too early, because its ack would skip a step."""
        if call := next(filter(self._is_unstarted, self._coroutines.copy()), None):
            problem = f"the handler has returned before its {call.label} ended: await each step"
            return mistake(argument_error(problem))
        for task, name in self._tasks.copy().items():
            # A cancelled task may still be cleaning up. Python 3.10 cannot tell.
            if not task.done() and not (hasattr(task, "cancelling") and task.cancelling()):
                # The next attempt may succeed, because it skips the recorded steps.
                return argument_error(f'the handler has returned before the task of its step "{name}" ended: await it')
        return self._to_error()

    def _is_unstarted(self, call: StepCall) -> bool:
        coroutine = self._coroutines.get(call)
        return coroutine is not None and inspect.getcoroutinestate(coroutine) == inspect.CORO_CREATED

    def _to_error(self) -> PhxQueueError | None:
        return mistake(argument_error(f"{self._forgotten.label} lacks its await")) if self._forgotten else None


def skipped_wait_error(wait: StepCall, end: str) -> PhxQueueError:
    """The error of a handler that has ended before its wait. `end` says how, such as "returned"."""
    problem = f"the handler has {end} before its {wait.label} ended"
    return mistake(argument_error(f"{problem}: await it, and limit it with timeout_ms instead of a race"))
