"""The steps of one delivery: skips those in its journal, records the others, and suspends the handler.

The logic is written once, as coroutines that run where the handler does. In the blocking form they never yield.
"""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import inspect
import itertools
import json
import threading
import weakref
from collections.abc import Awaitable, Callable, Coroutine, Iterable
from concurrent.futures import Future
from typing import Any

from . import _limits as limits
from ._calls import Awaiting, block_on, wait_on
from ._delivery import Delivery
from ._errors import FULL_CODES, PhxQueueError, Suspended, argument_error, logger
from ._io import backoff, complete, now
from ._json import Json, to_json

# The most requests of one message at a time. Each needs a connection, and a handler may gather thousands of steps.
_REQUESTS_MAX = 16
# How long a step that finds no room keeps trying, and how long its message then waits without a worker.
_ROOM_S = 2
# Before a suspension, the other tasks of a handler get this many turns of the event loop to begin their next steps.
_TURNS = 10
# The server's name for what each kind of step waits for.
_WAITS = {"sleep": "time", "signal": "signal", "join": "children"}

_enclosing: contextvars.ContextVar[tuple[StepCall, ...]] = contextvars.ContextVar("phxqueue_steps", default=())


class StepCall:
    """One call of a method of `message.step`."""

    def __init__(self, name: str, kind: str, earlier_failures: int, earlier_wait: StepCall | None) -> None:
        self.name = name
        self.kind = kind
        self.earlier_failures = earlier_failures
        self.earlier_wait = earlier_wait
        # The last thing that the call has waited for. A request continues after its caller has been cancelled.
        self.pending: Future[Any] | None = None
        self.ended: Future[None] = Future()
        # Whether the function of another step has made the call, and so gets its error.
        self.is_nested = False
        # Set once the call has failed. `task` is the one that has awaited it.
        self.error: BaseException | None = None
        self.task: asyncio.Task[Any] | None = None


Perform = Callable[[StepCall], Awaitable[str | None]]
"""Carries out a step that the journal lacks, and returns its value as JSON text."""


class Workflow:
    """Any thread or task of the handler may call the methods."""

    def __init__(self, message: Delivery) -> None:
        self.message = message
        self.is_async = isinstance(message, Awaiting)
        self._lease = message._lease
        self._session = message._session
        self._journal: dict[str, Json] = {entry["name"]: entry for entry in self._lease.json.get("steps", [])}
        self._lock = threading.Lock()
        self._requests = asyncio.Semaphore(_REQUESTS_MAX)
        self._names: set[str] = set()
        self._coroutines: dict[StepCall, Coroutine[Any, Any, Any]] = {}
        self._failures: list[StepCall] = []
        # A call whose coroutine the handler has dropped or passed without awaiting it.
        self._forgotten: StepCall | None = None
        self._last_wait: StepCall | None = None
        # The name of the latest step of each task.
        self._tasks: dict[asyncio.Task[Any], str] = {}
        # The calls that need the lease. A wait is among them only while it asks the server, and is then alone.
        self._running: set[StepCall] = set()
        self._wait: StepCall | None = None
        self._last_spawn: StepCall | None = None
        # The error to report instead of CancelledError after a suspension has cancelled the handler.
        self._cancellation: BaseException | None = None

    def step(
        self, name: str, kind: str, perform: Perform, read: Callable[[str | None], Any]
    ) -> Coroutine[Any, Any, Any]:
        """Returns the coroutine of a step. `read` converts the step's value, whether that is new or recorded."""
        self._session.check_process()
        if error := self._find_missing_await():
            raise error
        call = StepCall(limits.check_step_name(name), kind, len(self._failures), self._last_wait)
        self.message._report_if_late(f'step "{name}"')
        if self.is_async and asyncio._get_running_loop() and (task := asyncio.current_task()):
            self._tasks[task] = name
        coroutine = self._step(call, perform, read)
        # Python shows this name when it warns of a missing await.
        coroutine.__qualname__ = f"step {name}"  # type: ignore[attr-defined]
        if name not in self._journal:
            self._coroutines[call] = coroutine
            if self.is_async and kind in _WAITS:
                self._last_wait = call
        return coroutine

    def enclosing(self) -> list[StepCall]:
        """The steps whose function or iterable is the caller."""
        return [call for call in _enclosing.get() if call in self._running]

    async def record(self, call: StepCall, route: str, fields: Json) -> Json:
        """Makes a request that adds to the journal. It suspends the handler if the server has no room."""
        body = to_json({"receipt": self._lease.json["receipt"], "name": call.name, **fields})
        call.pending = self._session.call(lambda: self._post(route, body))
        reply: Json = await self._await(call.pending)
        if not reply.get("suspended"):
            return reply
        raise Suspended

    async def suspend(self, call: StepCall, timeout_ms: int | None) -> str | None:
        """Returns the value of a wait that is over, and otherwise suspends the handler."""
        timeout = {} if timeout_ms is None else {"timeout_ms": timeout_ms}
        return (await self.record(call, "suspend", {"for": _WAITS[call.kind], **timeout})).get("value")

    def check_lease(self) -> None:
        """Raises if no further step could be recorded."""
        if self._lease.is_suspended:
            raise Suspended
        if self._lease.abort_reason is not None:
            raise self._lease.abort_reason
        if self._lease.is_given_back:
            raise Suspended
        if self._lease.choice is not None:
            raise PhxQueueError("lease_lost", "a step cannot run after its message has been acknowledged or given back")

    def check_return(self) -> BaseException | None:
        """Returns the error of a handler that has returned too early, because its ack would skip a step."""
        if self._lease.is_suspended:
            problem = "the handler has returned while its message waits: let phxqueue.Suspended propagate"
            # The error would fail the other messages of a batch.
            return None if self._lease.is_in_batch else argument_error(f"{problem}, and do not race a wait")
        for call, coroutine in self._coroutines.copy().items():
            if inspect.getcoroutinestate(coroutine) != inspect.CORO_CLOSED:
                return argument_error(f'the handler has returned before its step "{call.name}" ended: await each step')
        for task, name in self._tasks.items():
            # A cancelled task may still be cleaning up. Python 3.10 cannot tell.
            if not task.done() and not (hasattr(task, "cancelling") and task.cancelling()):
                return argument_error(f'the handler has returned before the task of its step "{name}" ended: await it')
        return self._find_missing_await() or self._find_unseen_failure()

    def explain(self, error: BaseException) -> BaseException:
        """Returns the error that counts for a handler that has raised `error`."""
        return (self._cancellation or error) if isinstance(error, asyncio.CancelledError) else error

    def running(self) -> list[Future[None]]:
        """Returns a future for the end of each step in progress."""
        with self._lock:
            return [call.ended for call in self._running]

    def _find_missing_await(self) -> PhxQueueError | None:
        """Notices if the handler has dropped its latest step. A payment must not pass the wait for its approval."""
        call = next(reversed(self._coroutines), None) if self.is_async else None
        if call and self._is_unstarted(call):
            # The coroutine survives this only if the handler can still await it.
            reference = weakref.ref(self._coroutines.pop(call))
            if coroutine := reference():
                self._coroutines[call] = coroutine
            else:
                self._forgotten = call
        return argument_error(f'step "{self._forgotten.name}" lacks its await') if self._forgotten else None

    def _is_unstarted(self, call: StepCall) -> bool:
        coroutine = self._coroutines.get(call)
        return coroutine is not None and inspect.getcoroutinestate(coroutine) == inspect.CORO_CREATED

    def _check_started(self, earlier: Iterable[StepCall]) -> None:
        """Notices a missing await whose coroutine a variable holds, as in `approved = step.wait_for(...)`."""
        self._forgotten = self._forgotten or next(filter(self._is_unstarted, earlier), None)
        if error := self._find_missing_await():
            raise error

    def _find_unseen_failure(self) -> BaseException | None:
        """Returns the error of a task whose step has failed, and that nobody has awaited."""
        for call in self._failures:
            # asyncio keeps this flag for its warning "exception was never retrieved", and has no public form of it.
            if call.task is not None and getattr(call.task, "_log_traceback", False):
                return call.task.exception()
        return None

    async def _stop_handler(self) -> None:
        """Cancels a handler whose message another task has suspended, because it would continue without a lease."""
        handler, self._lease.task = self._lease.task, None
        if handler is None or handler is asyncio.current_task():
            return
        problem = "the handler does not await the wait that has suspended its message"
        self._cancellation = argument_error(f"{problem}: limit a wait with timeout_ms instead of a race")
        handler.cancel()
        try:
            for _ in range(_TURNS):
                await asyncio.sleep(0)
        except asyncio.CancelledError:
            # `await`, `gather` and `TaskGroup` pass a cancellation on. `asyncio.wait` does not.
            self._cancellation = Suspended()

    async def _step(self, call: StepCall, perform: Perform, read: Callable[[str | None], Any]) -> Any:
        try:
            return read(await self._replay_or_perform(call, perform))
        except Suspended:
            # A TaskGroup cancels the other steps as soon as it sees the exception.
            if self._lease.is_suspended and not self.enclosing():
                for ended in self.running():
                    await self._await(ended)
                with contextlib.suppress(PhxQueueError):
                    await self._await(self._session.call(self._lease.settle))
                if self.is_async:
                    await self._stop_handler()
            raise
        finally:
            self._coroutines.pop(call, None)

    async def _replay_or_perform(self, call: StepCall, perform: Perform) -> str | None:
        outer, call.is_nested = _enclosing.get(), bool(self.enclosing())
        try:
            self._claim(call)
            if entry := self._journal.get(call.name):
                return entry.get("value")
            await (self._begin_wait(call) if call.kind in _WAITS else self._begin(call))
            _enclosing.set((*outer, call))
            value = await perform(call)
            # A new entry resets the count of attempts.
            self.message.last_attempt &= self.message.attempt == 1
            return value
        except (Exception, asyncio.CancelledError) as error:
            call.error, call.task = error, asyncio.current_task() if self.is_async else None
            self._failures.append(call)
            raise
        finally:
            _enclosing.set(outer)
            if call.pending is None or call.pending.done():
                self._end(call)
            else:
                call.pending.add_done_callback(lambda _: self._session.io.post(self._end, call))

    def _claim(self, call: StepCall) -> None:
        self.check_lease()
        name, is_wait = call.name, call.kind in _WAITS
        if is_wait and self._lease.is_in_batch:
            raise argument_error(f'step "{name}" cannot wait in work_batch, which would stop the whole batch: use work')
        if call.kind != "run" and (outer := self.enclosing()):
            raise argument_error(f'step "{name}" cannot wait or spawn inside step "{outer[-1].name}": move it out')
        if (kind := self._journal.get(name, {}).get("kind", call.kind)) != call.kind:
            raise argument_error(f'step "{name}" is recorded as a {kind}, not as a {call.kind}: give it a new name')
        with self._lock:
            if name in self._names:
                raise argument_error(f'the handler has used the step name "{name}" twice: give each step its own')
            self._names.add(name)

    async def _begin(self, call: StepCall) -> None:
        """Waits for the answer to a suspension in progress. A spawn also waits for the earlier ones."""
        if call.earlier_wait is not None and self._is_unstarted(call.earlier_wait):
            # `gather` may be about to start that wait, which then leaves this step enough turns to begin.
            for _ in range(_TURNS // 2):
                await asyncio.sleep(0)
            self._check_started([call.earlier_wait])
        while True:
            with self._lock:
                self.check_lease()
                if (wait := self._wait) is None or wait not in self._running:
                    self._running.add(call)
                    if call.kind == "spawn":
                        call.pending = self._last_spawn.ended if self._last_spawn else None
                        self._last_spawn = call
                    break
            await self._await(wait.ended)
        if call.pending is not None:
            await self._await_step(call.pending)
            self._check_spawns(call)

    async def _begin_wait(self, call: StepCall) -> None:
        """Waits until no other step needs the lease."""
        with self._lock:
            if self._wait is not None:
                names = f'"{self._wait.name}" and "{call.name}"'
                raise argument_error(f"a handler waits for one thing at a time, but the steps {names} wait together")
            self._wait = call
        while True:
            for _ in range(_TURNS if self.is_async else 0):
                await asyncio.sleep(0)
            with self._lock:
                self.check_lease()
                if not self._running:
                    self._check_failures(call)
                    if self.is_async:
                        self._check_started(itertools.takewhile(lambda each: each is not call, self._coroutines))
                    self._running.add(call)
                    return
            for ended in self.running():
                await self._await_step(ended)

    def _check_failures(self, wait: StepCall) -> None:
        """The signal or the children may depend on a failed step, so a suspension could hide its error for ever."""
        # A handler that has caught the error looks like one that is still in a `finally` block.
        for failed in self._failures[wait.earlier_failures :]:
            if not failed.is_nested:
                problem = f'step "{wait.name}" cannot wait beside the failed step "{failed.name}" ({failed.error!r})'
                raise argument_error(f"{problem}: catch errors inside a step") from failed.error
        if unseen := self._find_unseen_failure():
            raise unseen

    def _check_spawns(self, call: StepCall) -> None:
        """After a concurrent spawn has failed, a later one would take the indexes of its children."""
        for failed in self._failures[call.earlier_failures :]:
            if failed.kind == "spawn":
                raise argument_error(f'step "{call.name}" cannot spawn, because step "{failed.name}" has failed')

    def _end(self, call: StepCall) -> None:
        with self._lock:
            self._running.discard(call)
            if self._wait is call:
                self._wait = None
        complete(call.ended, None)

    async def _await(self, future: Future[Any]) -> Any:
        """Waits for a future. A cancellation of the caller leaves the future alone."""
        ended: Future[None] = Future()
        future.add_done_callback(lambda _: complete(ended, None))
        if self.is_async:
            await wait_on(ended)
        else:
            block_on(ended)
        return future.result()

    async def _await_step(self, ended: Future[None]) -> None:
        """Waits for another step, but not beyond the attempt: that step may be waiting for the caller's thread."""
        woken: Future[None] = Future()
        ended.add_done_callback(lambda _: complete(woken, None))
        self._lease.on_abort.append(lambda: complete(woken, None))
        if self._lease.abort_reason is None:
            await self._await(woken)

    async def _post(self, route: str, body: bytes) -> Json:
        """Runs on the I/O thread, so that the lease learns of its end even if the step has been cancelled."""
        lease, until, pauses = self._lease, now() + _ROOM_S, backoff(0.005, 0.2)
        path = f"/v1/queues/{self.message.queue}/{route}"
        while True:
            lease.is_suspending = route == "suspend"
            try:
                async with self._requests:
                    if lease.abort_reason is not None:
                        raise lease.abort_reason
                    # A step that has given its message back has not done its work.
                    if lease.is_given_back:
                        return {"suspended": True}
                    reply = await self._session.transport.request("POST", path, body)
            except PhxQueueError as error:
                if error.code == "lease_lost" and lease.is_given_back:
                    return {"suspended": True}
                if error.code == "lease_lost" and lease.choice is None:
                    lease.abort(error)
                if error.code not in FULL_CODES:
                    raise
                if now() >= until:
                    logger.warning("%r waits for room: %s", self.message, error)
                    lease.is_suspended = True
                    lease.choose("release", {"delay_ms": round(next(backoff(_ROOM_S)) * 1000)})
                    return {"suspended": True}
            else:
                if reply.get("suspended"):
                    lease.end_by_suspension()
                return reply
            finally:
                lease.is_suspending = False
            await self._session.transport.pause(next(pauses))


def encode_value(owner: str, value: object) -> str:
    """Converts the value of a step or a signal to JSON text."""
    try:
        text = to_json(value)
    except Exception as cause:
        raise argument_error(f"the value of {owner} cannot be encoded as JSON: {cause}") from cause
    if len(text) > limits.STEP_VALUE_BYTES_MAX:
        problem = f"the value of {owner} may have {limits.STEP_VALUE_BYTES_MAX} bytes (64 KiB), but has {len(text)}"
        raise PhxQueueError("workflow_limit", problem)
    return text.decode()


def decode_value(text: str | None, default: object = None) -> Any:
    """Parses the value of a step, which may have none."""
    return default if text is None else json.loads(text)
