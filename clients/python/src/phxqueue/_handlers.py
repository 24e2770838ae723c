"""The handlers that a module offers to a pool of processes."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, TypeVar

from ._bodies import JSON, Codec, Schema, choose_codec
from ._client import BaseClient
from ._errors import argument_error
from ._limits import check_group, check_name
from ._queue import BaseQueue
from ._working.job import Batching
from ._working.runners import Around, AroundAsync
from ._working.work_options import WorkOptions, check_batching, check_process_hook, check_work

if TYPE_CHECKING:
    from typing_extensions import Unpack

Function = TypeVar("Function", bound=Callable[..., object])
Hook = Callable[[], object]
HookFunction = TypeVar("HookFunction", bound=Hook)


@dataclass(frozen=True)
class Registration:
    """One handler with its options."""

    name: str
    # Without a client, the handler uses that of the pool.
    client: BaseClient | None
    codec: Codec[Any]
    handler: Callable[[Any], object]
    options: WorkOptions
    batching: Batching | None


class Handlers:
    """The handlers of an application. `python -m phxqueue work package.module:handlers` serves all of them.

    A queue that is given by its name uses `client`. Without one, it uses the client that the pool makes from its flags.
    """

    def __init__(self, client: BaseClient | None = None) -> None:
        if client is not None and not isinstance(client, BaseClient):
            raise argument_error(f"Handlers takes a client or no argument, not {client!r}")
        self._client = client
        self._registered: list[Registration] = []
        self._on_start: list[Hook] = []
        self._on_stop: list[Hook] = []

    def on(
        self,
        queue: str | BaseQueue[Any],
        *,
        codec: Codec[Any] = JSON,
        schema: Schema[Any] | None = None,
        **options: Unpack[WorkOptions],
    ) -> Callable[[Function], Function]:
        """Decorates the plain or async function that handles a queue, with the options of `Queue.work`.

        The function stays as it is, so a test can call it. A queue object brings its own client, codec and schema.
        """
        return self._register(queue, choose_codec(codec, schema), options, None)

    def on_batch(
        self,
        queue: str | BaseQueue[Any],
        *,
        size: int = 100,
        wait_ms: int = 0,
        codec: Codec[Any] = JSON,
        schema: Schema[Any] | None = None,
        **options: Unpack[WorkOptions],
    ) -> Callable[[Function], Function]:
        """Like `on`, for a function that takes a list of messages. See `Queue.work_batch`."""
        return self._register(queue, choose_codec(codec, schema), options, check_batching(size, wait_ms))

    def on_start(self, hook: HookFunction) -> HookFunction:
        """Decorates a function without arguments, which each process of a pool calls before it receives messages.

        An async function runs on the event loop of the async handlers. If it raises, the process fails to start.
        """
        check_process_hook("on_start", hook)
        self._on_start.append(hook)
        return hook

    def on_stop(self, hook: HookFunction) -> HookFunction:
        """Like `on_start`, for the time after a process's handlers have ended and before its clients close.

        The last hook runs first. A process that is killed, or that abandons a running handler, calls none.
        """
        check_process_hook("on_stop", hook)
        self._on_stop.append(hook)
        return hook

    def _register(
        self, queue: str | BaseQueue[Any], codec: Codec[Any], options: WorkOptions, batching: Batching | None
    ) -> Callable[[Function], Function]:
        client: Any = self._client
        if isinstance(queue, BaseQueue):
            if codec is not JSON:
                raise argument_error(f"{queue!r} has its own codec and schema: set them in client.queue")
            name, client, codec = queue.name, queue._client, queue._codec
        elif callable(queue):
            raise argument_error('the decorator needs a queue, as in @handlers.on("orders")')
        else:
            name = check_name(queue)
        if not isinstance(codec, Codec):
            raise argument_error(f"codec must be a phxqueue.Codec, such as phxqueue.BYTES, not {codec!r}")

        def register(handler: Function) -> Function:
            check_work(handler, options, batching, is_blocking=False)
            new = Registration(name, client, codec, handler, options, batching)
            check_distinct([*self._registered, new])
            self._registered.append(new)
            return handler

        return register


def check_distinct(registered: Sequence[Registration]) -> None:
    """Refuses two handlers of one group, because each would get some of its messages."""
    seen: dict[tuple[object, str, str], Registration] = {}
    for each in registered:
        group = check_group(each.options.get("group"))
        if seen.setdefault((each.client, each.name, group), each) is not each:
            raise argument_error(f'the group "{group}" of the queue "{each.name}" has two handlers: give each a group')


@dataclass(frozen=True)
class Setup:
    """What the integration of a framework adds to each process of a pool."""

    client: BaseClient | None = None
    """The client of the handlers that have none. It must obey `_pool.files.given_flag`."""
    handlers: Sequence[Handlers] = ()
    around: Around | None = None
    """Encloses each call of a blocking handler and of its hooks, in the thread of that call."""
    around_async: AroundAsync | None = None
    """Encloses each call of an async handler and of its hooks, in the task of that call."""
    running: Callable[[BaseClient], AbstractContextManager[object]] | None = None
    """Encloses the life of the workers, on the main thread. It gets the client of the handlers that have none."""
