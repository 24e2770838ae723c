"""Queues and their workers."""

from __future__ import annotations

import asyncio
import contextlib
import functools
from collections.abc import Callable, Generator, Iterable, Mapping
from concurrent.futures import Future
from datetime import datetime
from typing import TYPE_CHECKING, Any, Literal, TypedDict, TypeVar
from urllib.parse import quote, urlencode
from uuid import UUID

from . import _limits as limits
from . import _tracing as tracing
from ._bodies import (
    BYTES,
    BatchMessage,
    Body,
    MessageOptions,
    Schema,
    StoredMessage,
    bytes_of,
    decode_result,
    encode_message,
    split_message,
    without_defaults,
)
from ._calls import Awaiting, Blocking, LightFuture, ReadPage, block_on, listing, operation, takes_reply, wait_on
from ._delivery import QueueRef
from ._errors import PhxQueueError, argument_error, closed_error, is_too_old, needing_level
from ._group import AsyncGroup, Group
from ._io import any_done, now, spawn
from ._json import Json, to_json, well_formed
from ._limits import check_group, check_name
from ._marks import MARKS_HEADER
from ._options import (
    as_boolean,
    as_choice,
    as_tenant,
    as_text,
    read_flag,
    read_integer,
    read_settings,
    to_instant,
    to_seconds,
)
from ._schemas import Converter
from ._sending.sender import SendCall, SentMessage
from ._session import POLL_MS, POLL_S_MIN, release_all
from ._tracing import SendSpans
from ._transport.transport import Transport
from ._workflows.journal import encode_value
from ._workflows.signal_reads import await_read
from ._workflows.workflow import remove_handled_id
from ._working.job import Batching, Job
from ._working.lease import Lease
from ._working.message import STACK_HEADING, AsyncMessage, BaseMessage, Message
from ._working.runners import LoopRunner, MakeRunner, ThreadRunner
from ._working.supervisor import Supervisor
from ._working.work_options import (
    LeaseOptions,
    WorkOptions,
    check_batching,
    check_options,
    check_work,
    read_prefetch,
    throws_on_abort,
)
from ._working.worker import WorkerLoop, waiting_worker

if TYPE_CHECKING:
    from typing_extensions import Unpack

Kind = TypeVar("Kind", bound=BaseMessage[Any])
_Listing = tuple[ReadPage, Callable[[Json], StoredMessage[Body]]]

# The default of a parameter for which None has a meaning.
_ABSENT: Any = object()


class DeadLetterSelection(TypedDict, total=False):
    """Selects dead letters. It needs `ids`, `reason` or `all=True`."""

    ids: Iterable[str]
    reason: str
    """A text that the last error contains, without its traceback."""
    all: bool
    group: str
    """The default is every group."""


class SignalOptions(TypedDict, total=False):
    """The option of `signal` that shares its name with the first parameter."""

    id: str | int | UUID | None
    """Each new id adds a value to the signal's name, and a repeated one is a duplicate. If the call has neither a first
    argument nor a `dedup_id`, this is the id of the message instead."""


class ScheduleReply(TypedDict, total=False):
    """The further fields of a schedule in a reply, which `schedule` takes back. It applies only the first two."""

    message: Json
    paused: bool
    id: str
    next_runs: list[str]
    last_run: str | None
    last_outcome: str
    missed_runs: int
    warning: str


class BaseWorker:
    """A running `work`."""

    def __init__(self, loop: WorkerLoop) -> None:
        self._loop = loop

    @operation
    def join(self, timeout_ms: float | None = None) -> Future[bool]:
        """Waits until the worker has been closed and has finished. Returns False if `timeout_ms` passes first."""
        return self._loop.join(to_seconds("timeout_ms", timeout_ms, may_be_zero=True))

    @operation
    def close(self, timeout_ms: float | None = None) -> Future[None]:
        """Stops receiving, and waits for the running handlers, unless one of them is the caller.

        After `timeout_ms` it aborts the handlers and releases their messages, which takes at most 3 s more.
        """
        limit_s = to_seconds("timeout_ms", timeout_ms, may_be_zero=True)
        if self._loop.session.is_inherited:
            return finished()
        closing = self._loop.close(limit_s)
        return finished() if waiting_worker() is self._loop else closing


class Worker(BaseWorker, Blocking):
    """A running `Queue.work`."""


class AsyncWorker(BaseWorker, Awaiting):
    """A running `AsyncQueue.work`."""


class BaseQueue(QueueRef[Body]):
    """The operations of a queue. Settings, status and schedules are dictionaries in the form of the HTTP API."""

    @operation
    def send(self, body: Body, **options: Unpack[MessageOptions]) -> LightFuture[SentMessage]:
        """Sends a message, and returns once a majority of the nodes has it on disk.

        Concurrent calls share requests, calls keep their order, and retries create no duplicates.
        """
        # The usual send has neither a span nor headers to look through.
        if tracing.tracer is not None or "headers" in options:
            return self._send([(body, options)], is_batch=False)
        call = SendCall([encode_message(self._codec, body, options)], is_batch=False)
        return self._client._session.send(self._path, call)

    @operation
    def send_batch(self, messages: Iterable[BatchMessage]) -> LightFuture[list[SentMessage]]:
        """Sends any number of messages in order. An invalid message fails the call before anything is sent.

        The batch is not a transaction: if only some messages fail, a `SendBatchError` has the outcome of each.
        """
        return self._send(map(split_message, messages), is_batch=True)

    @operation
    def get(
        self, id: str | None = None, *, dedup_id: str | None = None, key: str | None = None, tenant: str | None = None
    ) -> Future[StoredMessage[Body]]:
        """Reads a message and its status in each group. Name it by its id, or by the options that it was sent with."""
        session, target = self._client._session, self._locate(id, dedup_id, key, tenant)

        async def read() -> StoredMessage[Body]:
            return self._to_stored(await session.transport.request("GET", target))

        return session.call(read)

    @operation
    def result(
        self,
        id: str | None = None,
        *,
        dedup_id: str | None = None,
        key: str | None = None,
        tenant: str | None = None,
        group: str = "default",
        timeout_ms: float | None = 30_000,
        schema: Schema[Any] | None = None,
    ) -> Future[Any]:
        """Waits until a group has acknowledged a message, and returns the handler's value, as a `schema` if given.

        That value is None unless the queue has `keep_results`. A replaced message gives the value of the one that ran
        in its place. The call raises `message_failed`, `message_not_found`, `result_omitted` or `timeout`.
        """
        target, limit_s = self._locate(id, dedup_id, key, tenant), to_seconds("timeout_ms", timeout_ms)
        session, group = self._client._session, check_group(group)
        converter = None if schema is None else Converter(schema)

        async def wait() -> Any:
            polling = spawn(self._await_outcome(session.transport, target, group, now() + limit_s))
            try:
                if await any_done(limit_s, polling):
                    return _result_of(polling.result(), converter)
            finally:
                polling.cancel()
            problem = f'group "{group}" has not finished the message within {timeout_ms} ms: it stays in the queue'
            raise PhxQueueError("timeout", problem, retryable=True)

        return session.call(wait, is_poll=True)

    @operation
    def abort(
        self,
        id: str | None = None,
        *,
        dedup_id: str | None = None,
        key: str | None = None,
        tenant: str | None = None,
        group: str | None = None,
        reason: str | None = None,
        force: bool = False,
    ) -> Future[StoredMessage[Body]]:
        """Ends a waiting or dead message, or asks its running handler to stop. Names and returns it as `get` does.

        It applies to all groups by default. A handler that acknowledges the message anyway keeps its result.
        A workflow whose worker has `on_abort="throw"` cleans up first, unless `force` is set. The result's
        `abort_applied` is false if the message had already finished, or has moved to the `dead_letter_queue`.
        """
        session, target = self._client._session, self._locate(id, dedup_id, key, tenant)
        fields = _given(group=group, reason=_as_reason(reason))
        request, forced = to_json(fields), to_json({**fields, "force": True}) if read_flag("force", force) else None

        async def abort() -> StoredMessage[Body]:
            found = check_name(id or (await session.transport.request("GET", target))["id"])
            path = f"{self._path}/messages/{found}/abort"
            if forced is not None:
                try:
                    return self._to_stored(await session.transport.request("POST", path, forced))
                except PhxQueueError as error:
                    # Before release 0.5.0, every abort is forced.
                    if not is_too_old(error):
                        raise
            return self._to_stored(await session.transport.request("POST", path, request))

        return session.call(abort)

    @operation
    def signal(
        self,
        id: str | None = _ABSENT,
        /,
        name: str | None = None,
        value: object = None,
        *,
        dedup_id: str | None = None,
        key: str | None = None,
        tenant: str | None = None,
        until_read: bool = False,
        timeout_ms: float | None = 30_000,
        **options: Unpack[SignalOptions],
    ) -> Future[Json]:
        """Gives `value` to the message's wait for `name`, even if that comes later. Name the message as in `get`.

        Without the option `id`, the first value of a name wins. The result has `duplicate`, and `late` if no wait will
        read the value. The call raises `message_finished` if every group has finished the message.

        With `until_read`, it returns only once a wait has read the signal, and raises `message_finished` if the signal
        is late or the workflow ends first. After `timeout_ms` it raises `timeout`, and the signal stays stored.
        If the workflow becomes a dead letter, it raises `signal_kept`, because a redrive may still read the signal.
        """
        signal_id: Any = options.pop("id", None)
        if options:
            raise TypeError(f"{min(options)!r} is not an option of a signal")
        if id is _ABSENT:
            id, signal_id = (signal_id, None) if dedup_id is None else (None, signal_id)
        path = self._locate(id, dedup_id, key, tenant).partition("?")[0]
        path += f"/signals/{quote(limits.check_signal_name(name), safe='')}"
        fields = {**(_selector(dedup_id, key, tenant) if id is None else {}), **_given(id=as_tenant(signal_id))}
        text = encode_value(f'signal "{name}"', value, limits.SIGNAL_VALUE_BYTES_MAX)
        waits, limit_s = read_flag("until_read", until_read), to_seconds("timeout_ms", timeout_ms)
        waiting: Json = {"until_read": True, "wait_ms": 0} if waits else {}
        session, request = self._client._session, to_json({**fields, **waiting, "value": text})

        async def signal_and_wait() -> Json:
            with needing_level(6, "until_read"):
                reply = await session.transport.request("POST", path, request)
            await await_read(session.transport, self._path, reply, limit_s)
            return {"duplicate": reply.get("duplicate", False), "late": False}

        async def signal() -> Json:
            with needing_level(5, None if signal_id is None else "the id of a signal"):
                reply = await session.transport.request("POST", path, request)
            # A server before release 0.5.0 cannot tell.
            return {**reply, "late": reply.get("late", False)}

        return session.call(signal_and_wait, is_poll=True) if waits else session.call(signal)

    @operation
    def cancel(self, id: str) -> Future[Json]:
        """Removes a message for all groups, in any state, even while its handler runs. Prefer `abort`."""
        return self._client._session.request("DELETE", f"{self._path}/messages/{check_name(id)}")

    @operation
    def reschedule(
        self,
        id: str,
        *,
        delay_ms: int | None = None,
        deliver_at: datetime | None = None,
        group: str | None = None,
        waiting_step: str | None = None,
    ) -> Future[Json]:
        """Moves the time of a delayed or retrying message. `delay_ms=0` runs it now. Other messages give `conflict`.

        `waiting_step` moves a workflow's wait at that step, and gives `conflict` if the workflow has left it.
        """
        instant = None if deliver_at is None else to_instant("deliver_at", deliver_at)
        request = read_settings(
            {"delay_ms": delay_ms, "deliver_at": instant, "group": group, "waiting_step": as_text(waiting_step)}
        )
        return self._client._session.request("POST", f"{self._path}/messages/{check_name(id)}/reschedule", request)

    @listing
    def peek(
        self,
        *,
        group: str | None = None,
        state: Literal["ready", "in_flight", "delayed", "settled"] | None = None,
        outcome: str | None = None,
        order: Literal["asc", "desc"] | None = None,
        key: str | None = None,
        tenant: str | None = None,
        waiting_step: str | None = None,
        contains: str | None = None,
        timeout_ms: float | None = None,
    ) -> _Listing[Body]:
        """Lists a group's messages in one state, by default the ready ones, without leasing them.

        `outcome` and `order="desc"` list finished messages, and `waiting_step` the workflows that wait at that step.
        `contains` searches the bodies, keys and header values for a text, ignoring the case of ASCII letters.
        Once `timeout_ms` has passed, the iterator raises `timeout` instead of requesting another page.
        """
        choices = {"state": as_choice(state), "outcome": as_choice(outcome), "order": as_choice(order)}
        texts = {"key": as_text(key), "tenant": as_tenant(tenant), "waiting_step": as_text(waiting_step)}
        return self._pages("messages", contains, timeout_ms, group=group, **texts, **choices)

    @listing
    def dead_letters(
        self,
        *,
        group: str | None = None,
        reason: str | None = None,
        key: str | None = None,
        tenant: str | None = None,
        contains: str | None = None,
        timeout_ms: float | None = None,
    ) -> _Listing[Body]:
        """Lists the dead letters of one group or of all. `reason` is a text that their last error contains.

        `key`, `tenant`, `contains` and `timeout_ms` work as in `peek`.
        """
        texts = {"reason": _as_reason(reason), "key": as_text(key), "tenant": as_tenant(tenant)}
        return self._pages("dead-letters", contains, timeout_ms, group=group, **texts)

    @operation
    def redrive_dead_letters(
        self, *, from_step: str | None = None, **selection: Unpack[DeadLetterSelection]
    ) -> Future[int]:
        """Delivers dead letters again with their attempts reset, and returns their number.

        One that blocks its key runs before the later messages of that key.
        A workflow that has recorded the step `from_step` runs it again, and the steps that could depend on it.
        """
        step = {} if from_step is None else {"from_step": limits.check_step_name(from_step)}
        session, request = self._client._session, to_json({**_check_selection(selection), **step})

        async def redrive() -> int:
            with needing_level(5, "from_step" if step else None):
                path = f"{self._path}/dead-letters/redrive"
                return int((await session.transport.request("POST", path, request, change_of=self._path))["count"])

        return session.call(redrive)

    @operation
    def drop_dead_letters(self, **selection: Unpack[DeadLetterSelection]) -> Future[int]:
        """Deletes dead letters, unblocks their keys, and returns their number."""
        path = f"{self._path}/dead-letters/drop"
        return self._client._session.count(path, _check_selection(selection), change_of=self._path)

    @operation
    def info(self) -> Future[Json]:
        """Reads the queue's settings, groups and counts."""
        return self._client._session.request("GET", self._path)

    @operation
    def update(self, /, **settings: Any) -> Future[Json]:
        """Changes the given settings. They may be the result of `info`."""
        return self._client._session.request("PATCH", self._path, read_settings(settings))

    @operation
    def delete(self) -> Future[Json]:
        """Deletes the queue with all of its messages."""
        return self._client._session.delete(self._path, change_of=self._path)

    @operation
    @takes_reply
    def schedule(
        self,
        name: str,
        body: Body = _ABSENT,
        *,
        cron: str | None = None,
        timezone: str | None = None,
        every_ms: int | None = None,
        missed: Literal["latest", "all", "none"] | None = None,
        overlap: Literal["queue", "skip"] | None = None,
        key: str | None = None,
        headers: Mapping[str, str] | None = None,
        priority: int | None = None,
        tenant: str | None = None,
        **reply: Unpack[ScheduleReply],
    ) -> Future[Json]:
        """Creates or changes a schedule, which sends `body` at each run. It needs either `cron` or `every_ms`.

        Every process may declare the same schedule at its start. The call also takes a schedule of `schedules`, as in
        `schedule(**found)`. A body or an option beside its `message` takes precedence.
        """
        if unknown := reply.keys() - ScheduleReply.__optional_keys__:
            raise TypeError(f"{min(unknown)!r} is not an option of a schedule")
        times = {"cron": cron, "timezone": timezone, "every_ms": every_ms, "missed": missed, "overlap": overlap}
        request = read_settings({**times, "paused": reply.get("paused")})
        options = _given(key=key, headers=headers, priority=priority, tenant=tenant)
        request["message"] = self._schedule_message(body, options, reply.get("message") or {})
        return self._client._session.request("PUT", f"{self._path}/schedules/{check_name(name)}", request)

    @operation
    def run_schedule(self, name: str) -> Future[Json]:
        """Sends a schedule's message now, even if the schedule is paused.

        Returns the schedule with the `id` of the message, which is absent if another partition gets it.
        """
        return self._client._session.request("POST", f"{self._path}/schedules/{check_name(name)}/run")

    @operation
    def unschedule(self, name: str) -> Future[Json]:
        """Deletes a schedule. The messages of its earlier runs stay."""
        return self._client._session.request("DELETE", f"{self._path}/schedules/{check_name(name)}")

    @operation
    def schedules(self) -> Future[list[Json]]:
        """Lists the queue's schedules, sorted by name."""
        return self._client._session.read_pages(f"{self._path}/schedules", "schedules")

    def _send(self, messages: Iterable[tuple[Body, Mapping[str, Any]]], *, is_batch: bool) -> LightFuture[Any]:
        session = self._client._session
        with SendSpans(self.name, session.transport.url) as spans:
            encoded = [encode_message(self._codec, body, spans.start(options)) for body, options in messages]
        for message in encoded:
            if "headers" in message:
                remove_handled_id(message["headers"], self.name)
        call = SendCall(encoded, is_batch=is_batch)
        if spans.ends:
            call.on_end = spans.end
        return session.send(self._path, call)

    def _schedule_message(self, body: Body, options: Json, stored: Json) -> Json:
        """`stored` is the message of a reply, which is already encoded."""
        content: Json = {name: stored[name] for name in ("body", "body_base64", "headers_base64") if name in stored}
        merged = {**{name: value for name, value in stored.items() if name not in content}, **options}
        if body is not _ABSENT:
            message = encode_message(without_defaults(self._codec), body, merged)
        elif "body" in content or "body_base64" in content:
            message = encode_message(BYTES, bytes_of(content), merged)
            if marks := (stored.get("headers") or {}).get(MARKS_HEADER):
                message.setdefault("headers", {})[MARKS_HEADER] = marks
        else:
            raise TypeError("a schedule needs a body, such as None or {}")
        if "headers_base64" in content and "headers" not in options:
            message["headers_base64"] = content["headers_base64"]
        return message

    def _pages(self, route: str, contains: object, timeout_ms: object, **filter: object) -> _Listing[Body]:
        text = None if contains is None else _read_search_text(contains)
        limit_s, began = to_seconds("timeout_ms", timeout_ms), now()

        def read(after: str | None) -> Future[Json]:
            if after is not None and now() - began >= limit_s:
                problem = f"the listing has not reached its end within {limit_s:g} s"
                raise PhxQueueError("timeout", problem, retryable=True)
            session, query = self._client._session, _query(after=after, contains=text, **filter)

            async def request() -> Json:
                with needing_level(6, None if text is None else "contains"):
                    return await session.transport.request("GET", f"{self._path}/{route}?{query}")

            return session.call(request)

        return read, self._to_stored

    def _to_stored(self, message: Json) -> StoredMessage[Body]:
        return StoredMessage(message, self._codec)

    def _locate(self, id: str | None, dedup_id: str | None, key: str | None, tenant: str | None) -> str:
        """Returns the URL of a message, up to and including its query."""
        if (id is None) == (dedup_id is None):
            raise argument_error("name the message either by its id or by its dedup_id")
        if id is not None:
            return f"{self._path}/messages/{check_name(id)}?"
        return f"{self._path}/messages/by-dedup-id?{_query(**_selector(dedup_id, key, tenant))}&"

    async def _await_outcome(self, transport: Transport, target: str, group: str, until: float) -> Json:
        while True:
            began = now()
            try:
                found = await transport.poll(f"{target}group={group}", POLL_MS, until)
            except PhxQueueError as error:
                if error.code == "queue_not_found":
                    raise PhxQueueError("message_not_found", error.detail, status=error.status) from error
                raise
            status: Json = next((each for each in found.get("groups", []) if each["group"] == group), {})
            if "outcome" in status and "replaced_by" not in status:
                return status
            # The deduplication window may end before the handler does.
            target = self._locate(status.get("replaced_by") or found.get("id"), None, None, None)
            await asyncio.sleep(began + POLL_S_MIN - now())

    @contextlib.contextmanager
    def _receiving(
        self, kind: type[Kind], max: int, wait_ms: int, options: LeaseOptions
    ) -> Generator[Future[list[Kind]]]:
        """Starts a receive, and releases its messages if the caller stops waiting although the reply has arrived."""
        group, fields = check_options(options, LeaseOptions)
        max = read_integer("max", max, 1, limits.BATCH_MESSAGES_MAX, 1)
        wait_ms = read_integer("wait_ms", wait_ms, 0, limits.RECEIVE_WAIT_MS_MAX, 0)
        session, fields = self._client._session, {**fields, "max": max, "wait_ms": wait_ms}
        leases: list[Lease] = []

        async def receive() -> list[Kind]:
            leases.extend(await session.receive(self._path, fields))
            return [kind(self, session, group, lease) for lease in leases]

        future = session.call(receive, is_poll=True)
        try:
            yield future
        except BaseException:
            # The I/O thread gets the cancellation first, so no lease is added after this call has run there.
            session.io.post(lambda: leases and session.start(release_all(leases)))
            raise

    def _work(
        self,
        kind: type[Kind],
        handler: Callable[[Any], object],
        options: WorkOptions,
        runner: MakeRunner,
        batching: Batching | None = None,
        supervisor: Supervisor | None = None,
    ) -> WorkerLoop:
        group, fields, concurrency, timeout_s = check_work(handler, options, batching, is_blocking=kind is Message)
        session = self._client._session
        if session.is_closing:
            raise closed_error()
        wrap = functools.partial(kind, self, session, group)
        hooks = options.get("on_error"), options.get("on_dead_letter")
        throws, prefetch = throws_on_abort(options), read_prefetch(options)
        job = Job(
            self._path, fields, concurrency, timeout_s, batching, wrap, handler, *hooks, supervisor, throws, prefetch
        )
        return WorkerLoop(session, job, runner)


class Queue(BaseQueue[Body], Blocking):
    """A queue whose methods block. Any number of threads may share it."""

    def work(self, handler: Callable[[Message[Body]], object], **options: Unpack[WorkOptions]) -> Worker:
        """Starts a worker that calls `handler` in a thread for each message, and extends the lease meanwhile.

        A handler that returns acknowledges its message. One that raises is retried, unless with `NonRetryableError`.
        """
        return Worker(self._work(Message, handler, options, ThreadRunner))

    def work_batch(
        self,
        handler: Callable[[list[Message[Body]]], object],
        *,
        size: int = 100,
        wait_ms: int = 0,
        **options: Unpack[WorkOptions],
    ) -> Worker:
        """Like `work`, but calls `handler` with up to `size` messages, for which it waits up to `wait_ms`.

        Returning acknowledges the messages that the handler has not settled, and raising fails them. A message that
        has failed before comes alone. `concurrency` counts batches.
        """
        return Worker(self._work(Message, handler, options, ThreadRunner, check_batching(size, wait_ms)))

    def group(self, name: str = "default") -> Group:
        """Returns the object that creates and manages a group. It makes no request."""
        return Group(self._client, self._path, name)

    def receive(self, max: int = 1, *, wait_ms: int = 0, **options: Unpack[LeaseOptions]) -> list[Message[Body]]:
        """Leases up to `max` messages. The caller must settle or extend each one before its lease expires."""
        with self._receiving(Message, max, wait_ms, options) as future:
            return block_on(future)


class AsyncQueue(BaseQueue[Body], Awaiting):
    """A queue for asyncio. Await its methods, except `work`, `work_batch` and `group`. Use `async for` on listings."""

    def work(self, handler: Callable[[AsyncMessage[Body]], object], **options: Unpack[WorkOptions]) -> AsyncWorker:
        """Starts a worker that runs `handler` as a task of this event loop for each message.

        A handler that returns acknowledges its message. One that raises is retried, unless with `NonRetryableError`.
        The worker cancels a handler that loses its lease or exceeds its time.
        """
        return AsyncWorker(self._work(AsyncMessage, handler, options, LoopRunner))

    def work_batch(
        self,
        handler: Callable[[list[AsyncMessage[Body]]], object],
        *,
        size: int = 100,
        wait_ms: int = 0,
        **options: Unpack[WorkOptions],
    ) -> AsyncWorker:
        """See `Queue.work_batch`. The worker cancels a handler that loses all of its leases or exceeds its time."""
        return AsyncWorker(self._work(AsyncMessage, handler, options, LoopRunner, check_batching(size, wait_ms)))

    def group(self, name: str = "default") -> AsyncGroup:
        """Returns the object that creates and manages a group. It makes no request."""
        return AsyncGroup(self._client, self._path, name)

    async def receive(
        self, max: int = 1, *, wait_ms: int = 0, **options: Unpack[LeaseOptions]
    ) -> list[AsyncMessage[Body]]:
        """Leases up to `max` messages. The caller must settle or extend each one before its lease expires."""
        with self._receiving(AsyncMessage, max, wait_ms, options) as future:
            return await wait_on(future)


def finished() -> Future[None]:
    """Returns the future of an operation that has nothing to wait for."""
    future: Future[None] = Future()
    future.set_result(None)
    return future


def _given(**fields: object) -> Json:
    return {name: value for name, value in fields.items() if value is not None}


def _selector(dedup_id: str | None, key: str | None, tenant: str | None) -> Json:
    """Reads these options as a send does, so that the same values find the message."""
    return _given(dedup_id=as_text(dedup_id), key=as_text(key), tenant=as_tenant(tenant) or None)


def _query(**fields: object) -> str:
    """`urlencode` alone would write the name of an enum's member, whereas JSON has its value."""
    given = _given(**fields)
    return urlencode({name: value.encode() if isinstance(value, str) else value for name, value in given.items()})


def _read_search_text(given: object) -> str:
    """A query would turn any object, such as a pattern, into a text that finds nothing. The server checks the size."""
    if isinstance(text := as_tenant(given), str) and text and text == well_formed(text):
        return text
    problem = f"contains must be a non-empty string of valid Unicode, not {given!r}"
    raise PhxQueueError("invalid_argument", problem, field="contains")


def _check_selection(selection: Mapping[str, Any]) -> Json:
    # A variable that is None by mistake must not widen the selection.
    if None in selection.values() or isinstance(selection.get("ids"), str):
        raise argument_error(f"a selection takes a list as ids, and no None, not {selection!r}")
    readers: dict[str, Callable[[Any], object]] = {"ids": list, "all": as_boolean, "reason": _as_reason}
    return {name: readers[name](value) if name in readers else value for name, value in selection.items()}


def _as_reason(reason: object) -> object:
    return well_formed(reason) if isinstance(reason, str) else reason


def _result_of(status: Json, converter: Converter | None) -> Any:
    group, outcome = status["group"], status["outcome"]
    if outcome == "unknown" or (outcome == "acknowledged" and "result_omitted" in status):
        why = status.get("result_omitted", "its outcome is no longer known")
        raise PhxQueueError("result_omitted", f'group "{group}" has settled the message, but has no result: {why}')
    if outcome != "acknowledged":
        errors = status.get("errors") or [{"reason": ""}]
        reason = status.get("reason") or errors[-1]["reason"].partition(STACK_HEADING)[0]
        problem = f"has failed: {reason}" if outcome == "dead_lettered" else f"was not handled ({outcome})"
        if outcome == "aborted":
            problem = f"was aborted: {status['reason']}" if status.get("reason") else "was aborted"
        raise PhxQueueError("message_failed", f'in group "{group}", the message {problem}')
    return decode_result(status) if converter is None else converter.read("the result", status.get("result"))
