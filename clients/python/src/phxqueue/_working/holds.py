"""Applies the hold of a `postpone` to the messages that its worker has leased before the server knew of the hold.

The worker keeps no hold beyond that, because `resume` must end it, and because it covers only one partition.
"""

from collections.abc import Iterable
from concurrent.futures import Future

from .job import Held


class Holds:
    """Sets `Lease.hold_request`, which keeps a message from starting. Any thread may call `add`."""

    def __init__(self, running: set[Held]) -> None:
        self._running = running
        # The tenant of each hold, by its request. None means the whole group.
        self._tenants: dict[Future[None], str | None] = {}

    def add(self, request: Future[None], tenant: str | None) -> None:
        """Applies a hold to the worker's messages, and to those of each receive that begins before `request` ends."""
        # In this order, either this method or `check` sees a message that is just arriving.
        self._tenants[request] = tenant
        _mark(self._running.copy(), request, tenant)

    def check(self, held: Held) -> None:
        """Applies the holds to a new message, which must already be in `running`."""
        if self._tenants:
            for request, tenant in self._tenants.copy().items():
                _mark([held], request, tenant)

    def begin_receive(self) -> None:
        """Leaves to the server the holds whose requests have ended. A worker makes one receive at a time."""
        for request in self._tenants.copy():
            if request.done():
                del self._tenants[request]


def _mark(messages: Iterable[Held], request: Future[None], tenant: str | None) -> None:
    for held in messages:
        if held.lease.is_unstarted and tenant in (None, held.message.tenant):
            held.lease.hold_request = request
