"""Lets suspects run alone in their process. It runs on the I/O thread."""

from collections.abc import Callable

from .._io import Changes
from .._working.lease import Lease


class Turns:
    """A suspect is a message that was running when its process hung. If it hangs alone, it is known as the culprit.

    From the arrival of a suspect until its end, the process receives nothing and starts no other handler.
    """

    def __init__(self, on_change: Callable[[], object]) -> None:
        """`on_change` is called when `is_reserved` may have changed."""
        self.suspects: set[str] = set()
        self._on_change = on_change
        self._changes = Changes()
        self._is_closed = False
        self._running = 0
        # The first lease of each call that runs alone, or waits to do so.
        self._alone: set[Lease] = set()

    @property
    def is_reserved(self) -> bool:
        """Whether a suspect runs or waits."""
        return bool(self._alone)

    async def take(self, leases: list[Lease]) -> bool:
        """Waits until a call may start, and returns whether it has had to wait."""
        is_suspect = bool(self.suspects) and any(lease.json["id"] in self.suspects for lease in leases)
        if is_suspect:
            self._alone.add(leases[0])
            self._on_change()
        must_wait = self._running > 0 if is_suspect else self.is_reserved
        if must_wait:
            await self._changes.until(lambda: self._is_closed or not (self._running if is_suspect else self._alone))
        self._running += 1
        return must_wait

    def take_free(self) -> bool:
        """Lets a call start if there are no suspects, and returns whether it may."""
        if self.suspects or self._alone:
            return False
        self._running += 1
        return True

    def end(self, leases: list[Lease]) -> bool:
        """Ends a call, and returns whether it has run alone."""
        self._running -= 1
        if not self._alone:
            return False
        was_alone = leases[0] in self._alone
        self._alone.discard(leases[0])
        self._changes.notify()
        self._on_change()
        return was_alone

    def close(self) -> None:
        """Ends all waits. Call it once the workers have stopped, so that they give the waiting messages back."""
        self._is_closed = True
        self._changes.notify()
