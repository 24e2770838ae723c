"""Keeps count of the messages of one worker whose settlements wait for a server, or for room for follow-ups."""

from ._lease import Lease

# The most acks of a worker that wait, and the most characters in their messages and follow-ups.
_ACKS_MAX = 1_000
_SIZE_MAX = 64 * 1024 * 1024


class WaitingAcks:
    """These messages keep their leases but take no slot, because handling the others may make room."""

    def __init__(self) -> None:
        self._sizes: dict[Lease, int] = {}
        self._size = 0

    def __len__(self) -> int:
        return len(self._sizes)

    def __contains__(self, lease: Lease) -> bool:
        return lease in self._sizes

    @property
    def is_full(self) -> bool:
        """Whether the worker must give back a further message instead of keeping it."""
        return len(self._sizes) >= _ACKS_MAX or self._size >= _SIZE_MAX

    def add(self, lease: Lease) -> None:
        """Counts a message, unless it is counted."""
        if lease not in self._sizes:
            self._sizes[lease] = len(str(lease.json)) + len(str(lease.sends))
            self._size += self._sizes[lease]

    def discard(self, lease: Lease) -> None:
        """Stops counting a message."""
        self._size -= self._sizes.pop(lease, 0)
