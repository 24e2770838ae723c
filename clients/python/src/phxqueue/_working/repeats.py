"""Decides which failed acks, nacks and releases a worker repeats. It runs on the I/O thread."""

import asyncio
import math
from collections.abc import Callable

from .._errors import PhxQueueError, is_transient, is_unexplained
from .._io import backoff, now
from .lease import Lease

CLOSE_GRACE_S = 3
"""How long a `close` whose time has passed still waits for the server to confirm releases and sends."""


class Repeats:
    """Giving a settlement up would block the message's key until the lease expires, and then cost an attempt.

    The server's lease can outlast an outage of any length, so only an answer or a `close` ends those repetitions.
    """

    def __init__(self, lease: Lease) -> None:
        self._lease = lease
        self._unexplained_at = math.inf

    def may_help(self, error: PhxQueueError, is_closing: bool) -> bool:
        """Takes the failure of an attempt, and returns whether to make another one."""
        # Waiting for room could stall the worker that makes room, but an ack that may have happened needs its answer.
        if (is_transient(error) or (error.retryable and error.outcome_unknown)) and not is_closing:
            return True
        if not is_unexplained(error):
            return False
        # A proxy may refuse this one request for good, while it passes the extensions.
        self._unexplained_at = min(self._unexplained_at, now())
        return now() - self._unexplained_at < (CLOSE_GRACE_S if is_closing else self._lease.lease_ms / 1000)


async def settle_repeatedly(lease: Lease, is_closing: Callable[[], bool] = lambda: True) -> None:
    """Carries out a nack or a release, and repeats it while that may help."""
    repeats = Repeats(lease)
    for pause_s in backoff(0.1):
        try:
            return await lease.settle()
        except PhxQueueError as error:
            if not repeats.may_help(error, is_closing()):
                raise
        await asyncio.sleep(pause_s)
