"""Delays a suspension after a failure, which would hide the error from a handler that is still in a `finally` block."""

import asyncio

from .._io import IoThread, now
from .writer import Writer

# How long a handler gets to end or to call a step.
_GRACE_S = 1


class Grace:
    """The time in which a handler may react to a failure. It does not count against the handler's time limit."""

    def __init__(self, io: IoThread, writer: Writer) -> None:
        self.until = 0.0
        self._io = io
        self._writer = writer
        # The handler's time stands still while this is set. Only the I/O thread uses it.
        self._timer: asyncio.TimerHandle | None = None

    def start(self, duration_s: float | None = None) -> None:
        """Starts the time again. Any thread may call this."""
        self.until = now() + (duration_s or _GRACE_S)
        self._io.post(self._update)

    def cancel(self) -> None:
        """Ends the time, because the handler has reacted. Any thread may call this."""
        if self.until:
            self.until = 0
            self._io.post(self._update)

    def _update(self) -> None:
        earlier, self._timer = self._timer, None
        if now() < (until := self.until):
            self._timer = self._io.loop.call_at(until, self._update)
            self._writer.pause_timer()
        if earlier is not None:
            earlier.cancel()
            self._writer.resume_timer()
