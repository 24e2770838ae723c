"""Follows the status of a message through long polls.

A follower has a request in progress only while its caller waits for it, so an abandoned one leaves nothing behind.
"""

import asyncio
import contextlib
import dataclasses
import functools
import math
from collections.abc import AsyncIterator, Callable, Iterator
from concurrent.futures import Future
from dataclasses import dataclass
from typing import Any, Concatenate, Generic, ParamSpec, overload
from urllib.parse import urlencode

from ._bodies import GroupStatus
from ._calls import Awaiting, Blocking, block_on, wait_on
from ._errors import PhxQueueError, is_transient, is_unexplained, with_outcome
from ._io import any_done, now
from ._json import Json
from ._limits import check_name
from ._session import POLL_MS, POLL_S_MIN, Session

Params = ParamSpec("Params")

# The time between requests after a failure, and to a server that gives no tag.
_UNTAGGED_POLL_S = 1.0
# How long a request retries beyond its long poll. It then ends, so that an event stream can notice a closed page.
_RETRY_S = 5.0


@dataclass(frozen=True)
class _Question:
    """One request for a status. Followers with equal questions share the request."""

    session: Session
    # The path of the queue.
    path: str
    group: str
    # It is None until the message has been found by its `dedup_id`.
    id: str | None
    tag: str | None = None
    # Only the first request may give up, so that a page shows an error instead of no status at all.
    is_first: bool = True

    async def ask(self) -> Json | PhxQueueError:
        try:
            return await self._read_status()
        except PhxQueueError as error:
            return error

    async def _read_status(self) -> Json:
        transport, path = self.session.transport, f"{self.path}/messages/{self.id}"
        until = None if self.is_first else now() + POLL_MS / 1000 + _RETRY_S
        try:
            if self.tag is None:
                return await transport.request("GET", f"{path}/status?group={self.group}", until=until)
            query = urlencode({"group": self.group, "changed_from": self.tag})
            return await transport.poll(f"{path}/status?{query}", POLL_MS, now() + _RETRY_S)
        except PhxQueueError as error:
            # Releases before 0.7.0 lack the route.
            if error.code != "route_not_found":
                raise
        groups: list[Json] = (await transport.request("GET", f"{path}?group={self.group}", until=until))["groups"]
        for status in groups:
            if status["group"] == self.group:
                return status
        raise PhxQueueError("group_not_found", f'the queue has no group "{self.group}"')


@dataclass
class _SharedRequest:
    task: "asyncio.Task[Json | PhxQueueError]"
    followers: int = 0


# Only the I/O thread uses this.
_requests: dict[_Question, _SharedRequest] = {}


async def _ask_together(question: _Question) -> Json:
    """Joins the request of other followers, because a client has few long polls. The last one to leave ends it."""
    if (shared := _requests.get(question)) is None:
        shared = _requests[question] = _SharedRequest(question.session.start(question.ask()))
    shared.followers += 1
    try:
        reply = await asyncio.shield(shared.task)
    finally:
        shared.followers -= 1
        if shared.followers == 0:
            del _requests[question]
            shared.task.cancel()
    if isinstance(reply, PhxQueueError):
        raise with_outcome(reply, False)
    return reply


@dataclass(frozen=True)
class _Position:
    """What a follower has seen, and its next request."""

    question: _Question
    due: float = -math.inf
    status: Json | None = None


class Follower:
    """Follows a message in one group. `lookup` is the URL that finds the message if it has no `id`."""

    def __init__(self, session: Session, path: str, group: str, id: str | None, lookup: str, limit_s: float) -> None:
        self._session = session
        self._lookup = lookup
        self._limit_s = limit_s
        self._until = now() + limit_s
        self._position = _Position(_Question(session, path, group, id))

    @property
    def has_ended(self) -> bool:
        """Whether the caller has got the status with the outcome."""
        return "outcome" in (self._position.status or {})

    def request(self) -> Future[_Position]:
        """Makes the next request. Its reply counts only with `accept`, so a cancelled wait loses no status."""
        return self._session.call(functools.partial(self._advance_in_time, self._position), is_poll=True)

    def accept(self, position: _Position) -> GroupStatus | None:
        """Returns the status of a reply, or None if that has not changed."""
        earlier, self._position = self._position.status, position
        if position.status is None or (earlier and _without_times(earlier) == _without_times(position.status)):
            return None
        return GroupStatus(position.status)

    async def _advance_in_time(self, position: _Position) -> _Position:
        advancing = self._session.start(self._advance(position))
        try:
            if await any_done(self._until - now(), advancing):
                return advancing.result()
        finally:
            if not advancing.cancel():
                # Otherwise asyncio would log an error that has crossed a cancellation.
                with contextlib.suppress(asyncio.CancelledError):
                    advancing.exception()
        problem = f'group "{position.question.group}" has not finished the message within {self._limit_s:g} s'
        raise PhxQueueError("timeout", f"{problem}: it stays in the queue", retryable=True)

    async def _advance(self, position: _Position) -> _Position:
        await asyncio.sleep(max(0, position.due - now()))
        question, began = position.question, now()
        try:
            if question.id is None:
                found = await self._session.transport.request("GET", f"{self._lookup}group={question.group}")
                question = dataclasses.replace(question, id=check_name(found["id"]))
            status = dict(await _ask_together(question))
        except PhxQueueError as error:
            if error.code == "queue_not_found":
                raise PhxQueueError("message_not_found", error.detail, status=error.status) from error
            if question.is_first or not (is_transient(error) or is_unexplained(error)):
                raise
            return _Position(question, now() + _UNTAGGED_POLL_S, position.status)
        if "replaced_by" in status:
            question = dataclasses.replace(question, id=check_name(status["replaced_by"]), tag=None)
            return _Position(question, began + POLL_S_MIN, position.status)
        tag = status.pop("status_tag", None)
        pause_s = _UNTAGGED_POLL_S if tag is None else POLL_S_MIN
        return _Position(dataclasses.replace(question, tag=tag, is_first=False), began + pause_s, status)


def _without_times(status: Json) -> Json:
    """Each extension of a lease moves `due_at`, which is no change of the status."""
    return {**status, "due_at": None}


class Statuses(Iterator[GroupStatus]):
    """The iterator of `Queue.follow`."""

    def __init__(self, follower: Follower) -> None:
        self._follower = follower

    def __next__(self) -> GroupStatus:
        while (status := self.poll()) is None:
            pass
        return status

    def poll(self) -> GroupStatus | None:
        """Like `next`, but returns None after a request that has brought no change."""
        if self._follower.has_ended:
            raise StopIteration
        return self._follower.accept(block_on(self._follower.request()))


class AsyncStatuses(AsyncIterator[GroupStatus]):
    """The iterator of `AsyncQueue.follow`."""

    def __init__(self, follower: Follower) -> None:
        self._follower = follower

    async def __anext__(self) -> GroupStatus:
        while (status := await self.poll()) is None:
            pass
        return status

    async def poll(self) -> GroupStatus | None:
        """Like `anext`, but returns None after a request that has brought no change."""
        if self._follower.has_ended:
            raise StopAsyncIteration
        return self._follower.accept(await wait_on(self._follower.request()))


class following(Generic[Params]):
    """Decorates a method that returns a follower. It returns an iterator, which is asynchronous in an `Awaiting`."""

    def __init__(self, start: Callable[Concatenate[Any, Params], Follower]) -> None:
        @functools.wraps(start)
        def iterate(instance: object, /, *args: Any, **kwargs: Any) -> object:
            return (AsyncStatuses if isinstance(instance, Awaiting) else Statuses)(start(instance, *args, **kwargs))

        self._iterate: Any = iterate

    @overload
    def __get__(self, instance: Blocking, owner: type) -> Callable[Params, Iterator[GroupStatus]]: ...
    @overload
    def __get__(self, instance: Awaiting, owner: type) -> Callable[Params, AsyncIterator[GroupStatus]]: ...
    @overload
    def __get__(self, instance: None, owner: type) -> Callable[..., Any]: ...
    def __get__(self, instance: object, owner: type) -> Any:
        return self._iterate.__get__(instance, owner)
