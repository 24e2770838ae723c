"""Waits until a workflow has read a signal."""

import asyncio
from urllib.parse import urlencode

from .._errors import PhxQueueError, with_outcome
from .._io import any_done, now, spawn
from .._json import Json
from .._session import POLL_MS, POLL_S_MIN
from .._transport.transport import Transport


async def await_read(transport: Transport, queue_path: str, reply: Json, limit_s: float) -> None:
    """Continues the wait that `reply` has begun, which is that to a signal with `until_read`."""
    polling = spawn(_poll(transport, queue_path, reply, now() + limit_s))
    try:
        if await any_done(limit_s, polling):
            return polling.result()
        problem = f"no wait has read the signal within {limit_s * 1000:.0f} ms: it stays stored"
        raise PhxQueueError("timeout", problem, retryable=True)
    except PhxQueueError as error:
        # After any other error, a wait may have read the signal, or may still do so.
        raise with_outcome(error, error.code != "message_finished") from error.__cause__
    finally:
        polling.cancel()


async def _poll(transport: Transport, queue_path: str, reply: Json, until: float) -> None:
    earliest = now()
    while not reply.get("read"):
        if "ticket" not in reply:
            raise PhxQueueError("bad_reply", "the reply lacks the ticket of the signal")
        await asyncio.sleep(earliest - now())
        earliest, query = now() + POLL_S_MIN, urlencode({"ticket": reply["ticket"]})
        reply = await transport.poll(f"{queue_path}/signal-reads?{query}", POLL_MS, until)
