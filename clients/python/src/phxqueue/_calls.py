"""Gives each operation a blocking form and an asyncio form, so that its logic and its signature exist once.

An operation checks its arguments on the caller's thread, hands the work to the I/O thread, and returns a future.
"""

import asyncio
import functools
import inspect
from collections.abc import AsyncIterator, Callable, Coroutine, Iterator
from concurrent.futures import Future
from typing import Any, Concatenate, Generic, ParamSpec, TypeVar, cast, overload

from ._io import is_io_work, mailbox_of, wake

Params = ParamSpec("Params")
Result = TypeVar("Result")


class Blocking:
    """The base of the classes whose operations block."""


class Awaiting:
    """The base of the classes whose operations must be awaited."""


class ObservedFuture(Future[Result]):
    """A future with a callback that runs on the caller's thread. The I/O thread must run no code of an application."""

    on_end: Callable[[object], None] | None = None
    """Gets the result, or the error that the caller gets."""


def _observe(future: Future[Any], outcome: object) -> None:
    if isinstance(future, ObservedFuture) and future.on_end is not None:
        future.on_end(outcome)


def block_on(future: Future[Result]) -> Result:
    """Waits for an operation. A KeyboardInterrupt withdraws it, if that is still possible."""
    try:
        if is_io_work() and not future.done():
            raise RuntimeError("a blocking call cannot run on the client's own thread, as it may in a finalizer")
        result = future.result()
    except BaseException as error:
        future.cancel()
        _observe(future, error)
        raise
    _observe(future, result)
    return result


async def wait_on(future: Future[Result]) -> Result:
    """Waits for an operation. A cancellation withdraws it, if that is still possible."""
    loop = asyncio.get_running_loop()
    waiter: asyncio.Future[None] = loop.create_future()
    post = mailbox_of(loop).post
    future.add_done_callback(lambda _: post(wake, waiter))
    try:
        await waiter
    except BaseException as error:
        future.cancel()
        _observe(future, error)
        raise
    return block_on(future)


class operation(Generic[Params, Result]):
    """Decorates a method that returns a future. It blocks in a `Blocking`, and is a coroutine in an `Awaiting`."""

    def __init__(self, start: Callable[Concatenate[Any, Params], Future[Result]]) -> None:
        @functools.wraps(start)
        def blocking(*args: Any, **kwargs: Any) -> Result:
            return block_on(start(*args, **kwargs))

        self._blocking = blocking
        self._awaiting = functools.wraps(start)(self._to_async(start))

    @staticmethod
    def _to_async(start: Callable[..., Future[Any]]) -> Callable[..., Any]:
        async def awaiting(*args: Any, **kwargs: Any) -> Any:
            return await wait_on(start(*args, **kwargs))

        return awaiting

    @overload
    def __get__(self, instance: Blocking, owner: type) -> Callable[Params, Result]: ...
    @overload
    def __get__(self, instance: Awaiting, owner: type) -> Callable[Params, Coroutine[Any, Any, Result]]: ...
    @overload
    def __get__(self, instance: None, owner: type) -> Callable[..., Any]: ...
    def __get__(self, instance: object, owner: type) -> Any:
        function: Any = self._awaiting if issubclass(owner, Awaiting) else self._blocking
        return function if instance is None else function.__get__(instance, owner)


class eager_operation(operation[Params, Result]):
    """An operation that starts at its call. A handler that forgets to await a nack must not acknowledge its message."""

    @staticmethod
    def _to_async(start: Callable[..., Future[Any]]) -> Callable[..., Any]:
        def awaiting(*args: Any, **kwargs: Any) -> Any:
            waiting: Any = wait_on(start(*args, **kwargs))
            waiting.__qualname__ = start.__qualname__
            return waiting

        return awaiting


def takes_reply(method: Callable[Params, Result]) -> Callable[Params, Result]:
    """Lets a first argument replace the `name` in a reply that is passed back, as in `create_queue("copy", **info)`."""

    def call(self: object, /, *args: Any, **kwargs: Any) -> Any:
        if args:
            kwargs.pop("name", None)
        return cast(Any, method)(self, *args, **kwargs)

    async def call_async(*args: Any, **kwargs: Any) -> Any:
        return await call(*args, **kwargs)

    wrapper: Callable[..., Any] = call_async if inspect.iscoroutinefunction(method) else call
    return functools.wraps(method)(wrapper)


ReadPage = Callable[[str | None], Future[dict[str, Any]]]
"""Requests the page of messages after a cursor, or the first one."""


class listing(Generic[Params, Result]):
    """Decorates a method that lists messages. It returns an iterator, which is asynchronous in an `Awaiting`.

    The method returns the function that reads a page, and one that converts each message.
    """

    def __init__(
        self, start: Callable[Concatenate[Any, Params], tuple[ReadPage, Callable[[dict[str, Any]], Result]]]
    ) -> None:
        @functools.wraps(start)
        def iterate(instance: object, /, *args: Any, **kwargs: Any) -> object:
            read, convert = start(instance, *args, **kwargs)
            if isinstance(instance, Awaiting):
                return (convert(message) async for message in await_pages(read))
            return (convert(message) for message in block_on_pages(read))

        self._iterate: Any = iterate

    @overload
    def __get__(self, instance: Blocking, owner: type) -> Callable[Params, Iterator[Result]]: ...
    @overload
    def __get__(self, instance: Awaiting, owner: type) -> Callable[Params, AsyncIterator[Result]]: ...
    @overload
    def __get__(self, instance: None, owner: type) -> Callable[..., Any]: ...
    def __get__(self, instance: object, owner: type) -> Any:
        return self._iterate.__get__(instance, owner)


def block_on_pages(read: ReadPage) -> Iterator[dict[str, Any]]:
    """Yields the messages of each page."""
    after = None
    while True:
        page = block_on(read(after))
        yield from page["messages"]
        if (after := page["next"]) is None:
            return


async def await_pages(read: ReadPage) -> AsyncIterator[dict[str, Any]]:
    """Yields the messages of each page."""
    after = None
    while True:
        page = await wait_on(read(after))
        for message in page["messages"]:
            yield message
        if (after := page["next"]) is None:
            return
