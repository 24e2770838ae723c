"""What a worker tells the pool in whose process it runs. A worker outside a pool has no supervisor."""

from collections.abc import Awaitable, Callable
from typing import Protocol

from .._json import Json
from .lease import Lease
from .starts import CallTimer


class Supervisor(Protocol):
    """The methods run on the I/O thread, except `begin_call` and `end_call`, which run where the handler does."""

    @property
    def is_paused(self) -> bool:
        """Whether the worker must not receive, because a suspect runs alone."""

    @property
    def is_stopping(self) -> bool:
        """Whether the pool is stopping, as opposed to replacing this process."""

    def begin_receive(self, request_id: str) -> None:
        """Notes a receive in progress, whose reply a frozen process could not read."""

    def end_receive(self, leases: list[Lease]) -> bool:
        """Notes the leases of that receive. Returns False if the pool may have released them meanwhile."""

    def note_wait(self, lease: Lease, until: float) -> None:
        """Notes when the pool may release a prefetched message of a frozen process. 0 means never."""

    def is_suspect(self, lease: Lease) -> bool:
        """Whether the message may have made a process hang, and so needs a call of its own."""

    def take_turn(self, leases: list[Lease]) -> Awaitable[bool]:
        """Waits until a call may start, and returns whether it has had to wait."""

    def take_free_turn(self) -> bool:
        """Like `take_turn`, but returns False and takes no turn if a call might have to wait."""

    def end_turn(self, leases: list[Lease]) -> None:
        """Ends each turn, once the worker has stopped waiting for the handler."""

    def begin_call(self, timer: CallTimer) -> None:
        """Runs before any code of the application."""

    def admit(self, count: int) -> bool:
        """Returns whether the process may pass further messages to a handler."""

    def end_call(self, timer: CallTimer) -> None:
        """Runs when the handler has ended, even long after its time limit."""

    def time_out(self, timer: CallTimer) -> None:
        """Notes that a call has exceeded its time limit."""

    def begin_hook(self, message: Json, error: BaseException) -> Callable[[], object]:
        """Notes that `on_dead_letter` is due. Returns the function to call once it has ended."""

    def time_out_hook(self, name: str) -> None:
        """Notes that a call of `on_error` or `on_dead_letter` has exceeded its time limit."""
