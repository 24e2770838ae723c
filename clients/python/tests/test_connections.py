"""Requests that end while their connection is being opened."""

import asyncio
import math
import socket
import ssl

import pytest
from support import TIMEOUT_S

from phxqueue._transport import Settings, Transport, _Attempt, parse_urls


@pytest.fixture
def listener():
    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.setblocking(False)
        yield listener


def begin(scheme, listener, is_probe=False):
    """Returns a task that waits for the reply to one attempt."""
    urls = parse_urls(f"{scheme}://127.0.0.1:{listener.getsockname()[1]}")
    settings = Settings(urls, {}, ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT), TIMEOUT_S, TIMEOUT_S)
    transport, attempt = Transport(settings, asyncio.get_running_loop()), _Attempt("POST", "/", {})
    if is_probe:
        return asyncio.create_task(transport._probe(transport._servers[0], asyncio.Future(), math.inf))
    return asyncio.create_task(transport._send(transport._servers[0], attempt, TIMEOUT_S, False))


@pytest.mark.parametrize(("scheme", "is_probe"), [("http", False), ("https", False), ("http", True)])
def test_an_attempt_that_is_given_up_in_any_turn_of_the_loop_does_not_go_on(listener, scheme, is_probe):
    """With the pinned anyio, only Python 3.10 can lose the cancellation."""

    async def give_up_after(turns):
        waiting = begin(scheme, listener, is_probe)
        for _ in range(turns):
            await asyncio.sleep(0)
        waiting.cancel()
        _, left = await asyncio.wait(asyncio.all_tasks() - {asyncio.current_task()}, timeout=TIMEOUT_S)
        assert not left, turns

    for turns in range(30):
        asyncio.run(give_up_after(turns))


def test_an_attempt_that_is_given_up_in_its_tls_handshake_closes_its_socket(listener):
    async def main():
        loop, waiting = asyncio.get_running_loop(), begin("https", listener)
        peer, _ = await loop.sock_accept(listener)
        with peer:
            while await loop.sock_recv(peer, 65_536):
                waiting.cancel()

    asyncio.run(asyncio.wait_for(main(), TIMEOUT_S))
