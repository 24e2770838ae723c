"""Serves /healthz, for the probe of a container."""

import asyncio
import contextlib
import socket
from collections.abc import Callable

# The limits of a request, and the most that are in progress.
_REQUEST_S = 5
_REQUEST_BYTES_MAX = 16 * 1024
_REQUESTS_MAX = 64


async def serve_health(host: str, port: int, find_problem: Callable[[], str | None]) -> asyncio.Server:
    """Starts the server. It answers 200 while `find_problem` returns None, and otherwise 503."""
    writers: list[asyncio.StreamWriter] = []

    async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writers.append(writer)
        if len(writers) > _REQUESTS_MAX:
            # Silent connections must not lock the probe out.
            writers[-_REQUESTS_MAX - 1].close()
        with contextlib.closing(writer):
            try:
                head = await asyncio.wait_for(reader.readuntil(b"\r\n\r\n"), _REQUEST_S)
            except (OSError, EOFError, asyncio.LimitOverrunError, asyncio.TimeoutError):
                return
            finally:
                writers.remove(writer)
            writer.write(_reply(head, find_problem()))

    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    listener = socket.create_server((host, port), family=family)
    return await asyncio.start_server(answer, sock=listener, limit=_REQUEST_BYTES_MAX)


def _reply(head: bytes, problem: str | None) -> bytes:
    method, _, rest = head.partition(b" ")
    status, text = ("200 OK", "ok") if problem is None else ("503 Service Unavailable", problem)
    if method not in (b"GET", b"HEAD") or not rest.startswith((b"/healthz ", b"/healthz?")):
        status, text = "404 Not Found", "the pool serves only GET /healthz"
    headers = f"content-type: text/plain\r\ncontent-length: {len(text) + 1}\r\nconnection: close"
    return f"HTTP/1.1 {status}\r\n{headers}\r\n\r\n".encode() + (b"" if method == b"HEAD" else f"{text}\n".encode())
