"""`message.step`: the durable steps of a workflow, in the blocking form and for asyncio."""

from __future__ import annotations

import functools
import hashlib
import inspect
import math
from collections.abc import AsyncIterable, AsyncIterator, Awaitable, Callable, Coroutine, Iterable, Iterator
from concurrent.futures import Future
from dataclasses import InitVar, dataclass
from typing import Any, TypeVar, overload
from urllib.parse import urlencode

from . import _limits as limits
from ._bodies import BatchMessage, decode_result, encode_message, split_message
from ._calls import await_pages, block_on_pages
from ._delivery import Delivery, QueueRef
from ._errors import PhxQueueError, StepValueError, argument_error
from ._json import Json, to_json
from ._options import as_number, read_integer
from ._runners import await_call, block_on_call
from ._tracing import SendSpans
from ._workflow import StepCall, Workflow, decode_value, encode_value

Value = TypeVar("Value")
Join = TypeVar("Join", bound="BaseJoined")

# The size of a request of a spawn that has several children. It is below the default limit of nginx.
_PART_BYTES = 512 * 1024
_END: Any = object()


@dataclass(frozen=True)
class StepContext:
    """What the function of `step.run` gets, if it needs an argument."""

    idempotency_key: str
    """The same in every attempt of this step, message and group. Pass it to services that deduplicate requests."""


@dataclass(frozen=True)
class Child:
    """A child that has failed or has a result."""

    index: int
    """Counts from 0 over all spawns of the parent."""
    id: str | None
    """A lost child has none."""
    queue: str
    outcome: str
    """`acknowledged`, `dead_lettered`, `expired`, `purged`, `aborted` or `lost`."""
    result: Any
    result_omitted: str | None
    """Why the result is missing, if the child had one."""
    reason: str | None


@dataclass
class BaseJoined:
    """The counts of a message's children when a join ended. `failed` counts every outcome but `acknowledged`."""

    total: int
    acknowledged: int
    failed: int
    timed_out: bool
    parent: InitVar[Delivery]

    def __post_init__(self, parent: Delivery) -> None:
        self._session = parent._session
        finished = self.acknowledged + self.failed
        query = urlencode({"group": parent.group, "finished": finished, "limit": limits.BATCH_MESSAGES_MAX})
        self._url = f"/v1/queues/{parent.queue}/messages/{parent.id}/children?{query}"

    def _read(self, after: str | None) -> Future[Json]:
        return self._session.request("GET", self._url + ("" if after is None else f"&{urlencode({'after': after})}"))


class Joined(BaseJoined):
    """The value of `Step.join`."""

    def children(self) -> Iterator[Child]:
        """Lists, by index, the children that had failed or had a result when the join ended."""
        return map(_to_child, block_on_pages(self._read, "children"))


class AsyncJoined(BaseJoined):
    """The value of `AsyncStep.join`."""

    def children(self) -> AsyncIterator[Child]:
        """Lists, by index, the children that had failed or had a result when the join ended."""
        return (_to_child(child) async for child in await_pages(self._read, "children"))


class BaseStep:
    """Checks the arguments of each kind of step, and returns its coroutine."""

    def __init__(self, workflow: Workflow) -> None:
        self._workflow = workflow

    def _run(self, name: str, function: Callable[..., object]) -> Coroutine[Any, Any, Any]:
        workflow, message = self._workflow, self._workflow.message
        if not callable(function):
            raise TypeError(f'step "{name}" needs a function, such as lambda: charge(order), not {function!r}')

        def start() -> object:
            if not _needs_argument(function):
                return function()
            identity = "\n".join((message.id, message.group, name))
            return function(StepContext(hashlib.sha256(identity.encode()).hexdigest()[:32]))

        async def perform(call: StepCall) -> str | None:
            value = await await_call(start) if workflow.is_async else block_on_call(start)
            try:
                fields = {} if value is None else {"value": encode_value(f'step "{name}"', value)}
            except PhxQueueError as error:
                raise StepValueError(error.code, error.detail) from error.__cause__
            return (await workflow.record(call, "steps", fields)).get("value")

        return workflow.step(name, "run", perform, decode_value)

    def _sleep(self, name: str, duration_ms: float) -> Coroutine[Any, Any, None]:
        return self._wait(name, "sleep", _to_duration("duration_ms", duration_ms), lambda _: None)

    def _wait_for(self, name: str, timeout_ms: float | None, default: object) -> Coroutine[Any, Any, Any]:
        return self._wait(
            limits.check_signal_name(name), "signal", timeout_ms, lambda text: decode_value(text, default)
        )

    def _join(self, name: str, timeout_ms: float | None, kind: type[Join]) -> Coroutine[Any, Any, Join]:
        def read(text: str | None) -> Join:
            counts, parent = decode_value(text), self._workflow.message
            return kind(counts["total"], counts["acknowledged"], counts["failed"], counts["timed_out"], parent)

        return self._wait(name, "join", timeout_ms, read)

    def _wait(
        self, name: str, kind: str, timeout_ms: float | None, read: Callable[[str | None], Value]
    ) -> Coroutine[Any, Any, Value]:
        limit_ms = None if timeout_ms is None else _to_duration("timeout_ms", timeout_ms)
        return self._workflow.step(name, kind, lambda call: self._workflow.suspend(call, limit_ms), read)

    def _spawn(self, name: str, given: QueueRef[Any] | str, messages: Any, group: str) -> Coroutine[Any, Any, int]:
        workflow = self._workflow
        queue = workflow.message._target(given, "spawn")
        target = {"queue": queue.name, "group": limits.check_group(group)}
        is_async = workflow.is_async and isinstance(messages, AsyncIterable)

        async def perform(call: StepCall) -> str:
            source: Any = aiter(messages) if is_async else iter(messages)

            async def take() -> Any:
                return await anext(source, _END) if is_async else next(source, _END)

            following, index, count = await take(), 0, 0
            # The encoded form of `following`, if the previous part had no space for it.
            child: Json | None = None
            while True:
                part: list[Json] = []
                size = 0
                with SendSpans(queue.name, workflow.message._session.transport.url) as spans:
                    while following is not _END and len(part) < limits.BATCH_MESSAGES_MAX:
                        # An earlier attempt may have recorded more than this one has sent.
                        if index >= count:
                            child = child or _encode_child(queue, following, spans)
                            size += len(to_json(child))
                            if part and size > _PART_BYTES:
                                break
                            part.append(child)
                        following, index, child = await take(), index + 1, None
                    workflow.check_lease()
                    fields = {**target, "first_index": count, "messages": part, "done": following is _END}
                    reply = await workflow.record(call, "spawn", fields)
                spans.end(None)
                if (count := reply.get("count", -1)) < index:
                    raise PhxQueueError("bad_reply", f'the server has not recorded all children of step "{name}"')
                if following is _END:
                    return str(count)

        return workflow.step(name, "spawn", perform, decode_value)


class Step(BaseStep):
    """The durable steps of a message. Each needs a name of its own.

    After a wait or a failure, the handler runs again from its start, and a recorded step returns its value at once.
    A wait that is not over raises `Suspended`, which the handler must let pass.
    """

    @overload
    def run(self, name: str, function: Callable[[], Value]) -> Value: ...
    @overload
    def run(self, name: str, function: Callable[[StepContext], Value]) -> Value: ...
    def run(self, name: str, function: Callable[..., Any]) -> Any:
        """Calls `function` unless its value is recorded. It may run twice if the worker dies meanwhile.

        The value may have 64 KiB. It passes through JSON on the first run too, so a tuple comes back as a list, a
        dataclass or a pydantic model as a dictionary, and a datetime, UUID or Decimal as a string. A value that cannot
        be recorded raises a `NonRetryableError`.
        """
        return _finish(self._run(name, function))

    def sleep(self, name: str, duration_ms: float) -> None:
        """Waits for up to 366 days, without a lease or a worker. `Queue.reschedule` ends any wait early."""
        _finish(self._sleep(name, duration_ms))

    def wait_for(self, name: str, *, timeout_ms: float | None = None, default: object = None) -> Any:
        """Returns the value of the signal `name`, which may have come earlier, or `default` after `timeout_ms`."""
        return _finish(self._wait_for(name, timeout_ms, default))

    def spawn(
        self, name: str, queue: QueueRef[Any] | str, messages: Iterable[BatchMessage], *, group: str = "default"
    ) -> int:
        """Sends each message exactly once, as a child whose outcome in `group` counts, and returns their number.

        The messages are those of `send_batch`, without `dedup_id`. They must come in the same order in every attempt.
        """
        return _finish(self._spawn(name, queue, messages, group))

    def join(self, name: str, *, timeout_ms: float | None = None) -> Joined:
        """Waits until all children so far have an outcome, or until `timeout_ms` has passed."""
        return _finish(self._join(name, timeout_ms, Joined))


class AsyncStep(BaseStep):
    """`Step` for asyncio. Await each method. Steps may run together, but only one of them may be a wait."""

    @overload
    def run(self, name: str, function: Callable[[StepContext], Awaitable[Value]]) -> Coroutine[Any, Any, Value]: ...
    @overload
    def run(self, name: str, function: Callable[[StepContext], Value]) -> Coroutine[Any, Any, Value]: ...
    @overload
    def run(self, name: str, function: Callable[[], Awaitable[Value]]) -> Coroutine[Any, Any, Value]: ...
    @overload
    def run(self, name: str, function: Callable[[], Value]) -> Coroutine[Any, Any, Value]: ...
    def run(self, name: str, function: Callable[..., Any]) -> Coroutine[Any, Any, Any]:
        """See `Step.run`. The function may be async."""
        return self._run(name, function)

    def sleep(self, name: str, duration_ms: float) -> Coroutine[Any, Any, None]:
        """See `Step.sleep`."""
        return self._sleep(name, duration_ms)

    def wait_for(
        self, name: str, *, timeout_ms: float | None = None, default: object = None
    ) -> Coroutine[Any, Any, Any]:
        """See `Step.wait_for`."""
        return self._wait_for(name, timeout_ms, default)

    def spawn(
        self,
        name: str,
        queue: QueueRef[Any] | str,
        messages: Iterable[BatchMessage] | AsyncIterable[BatchMessage],
        *,
        group: str = "default",
    ) -> Coroutine[Any, Any, int]:
        """See `Step.spawn`. The iterable may be async."""
        return self._spawn(name, queue, messages, group)

    def join(self, name: str, *, timeout_ms: float | None = None) -> Coroutine[Any, Any, AsyncJoined]:
        """See `Step.join`."""
        return self._join(name, timeout_ms, AsyncJoined)


def _finish(coroutine: Coroutine[Any, Any, Value]) -> Value:
    """Runs the coroutine of a blocking step."""
    try:
        coroutine.send(None)
    except StopIteration as end:
        value: Value = end.value
        return value
    raise AssertionError("a blocking step has yielded")


def _to_duration(name: str, given_ms: Any) -> int:
    """A handler that waits until a date computes a negative duration when it wakes."""
    number = as_number(name, given_ms)
    is_number = type(number) is int or (isinstance(number, float) and math.isfinite(number))
    return read_integer(name, max(0, math.ceil(number)) if is_number else given_ms, 0, limits.DELAY_MS_MAX)


def _needs_argument(function: Callable[..., object]) -> bool:
    """A parameter with a default keeps it, as in `lambda item=item: ship(item)`."""
    try:
        inner = _behind_decorators(function)
        inspect.signature(inner, follow_wrapped=_passes_on(inner)).bind()
    except TypeError:
        return True
    except ValueError:
        # Some built-in functions have no signature.
        pass
    return False


def _behind_decorators(function: Callable[..., object]) -> Callable[..., object]:
    """Skips the decorators that pass their arguments on. Any other may supply the arguments of its function."""
    if inspect.ismethod(function):
        function = functools.partial(function.__func__, function.__self__)
    if isinstance(function, functools.partial):
        return functools.partial(_behind_decorators(function.func), *function.args, **function.keywords)
    inner: Callable[..., object] = inspect.unwrap(
        function, stop=lambda each: inspect.ismethod(each) or not _passes_on(each)
    )
    return inner if inner is function else _behind_decorators(inner)


def _passes_on(function: Callable[..., object]) -> bool:
    parameters = inspect.signature(function, follow_wrapped=False).parameters
    return any(each.kind is each.VAR_POSITIONAL for each in parameters.values())


def _encode_child(queue: QueueRef[Any], message: BatchMessage, spans: SendSpans) -> Json:
    body, options = split_message(message)
    if options.get("dedup_id") is not None:
        raise argument_error("a child cannot have a dedup_id, because spawn already stores it exactly once")
    return encode_message(queue._codec, body, spans.start(options))


def _to_child(child: Json) -> Child:
    optional = {name: child.get(name) for name in ("id", "result_omitted", "reason")}
    return Child(
        child["index"], queue=child["queue"], outcome=child["outcome"], result=decode_result(child), **optional
    )
