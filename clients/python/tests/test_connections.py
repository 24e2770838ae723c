"""Connections to a server that the test plays: URLs, the forms of a reply, and requests that end early."""

import asyncio
import gzip
import math
import socket
import ssl

import pytest
from support import TIMEOUT_S

from phxqueue import PhxQueueError, _io
from phxqueue._transport import http as _http
from phxqueue._transport import transport as _transport
from phxqueue._transport.transport import Settings, Transport, _Attempt, parse_urls


@pytest.fixture
def listener():
    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.setblocking(False)
        yield listener


def transport_to(scheme, listener):
    urls = parse_urls(f"{scheme}://127.0.0.1:{listener.getsockname()[1]}")
    settings = Settings(urls, {}, ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT), TIMEOUT_S, TIMEOUT_S)
    return Transport(settings, asyncio.get_running_loop())


def begin(scheme, listener, is_probe=False):
    """Returns a task that waits for the reply to one attempt."""
    transport, attempt = transport_to(scheme, listener), _Attempt("POST", "/", {})
    if is_probe:
        return asyncio.create_task(transport._probe(transport._servers[0]))
    return asyncio.create_task(transport._send(transport._servers[0], attempt, TIMEOUT_S, False))


@pytest.mark.parametrize(("scheme", "is_probe"), [("http", False), ("https", False), ("http", True)])
def test_an_attempt_that_is_given_up_in_any_turn_of_the_loop_does_not_go_on(listener, scheme, is_probe):
    async def give_up_after(turns):
        waiting = begin(scheme, listener, is_probe)
        for _ in range(turns):
            await asyncio.sleep(0)
        waiting.cancel()
        _, left = await asyncio.wait(asyncio.all_tasks() - {asyncio.current_task()}, timeout=TIMEOUT_S)
        assert not left, turns

    for turns in range(30):
        asyncio.run(give_up_after(turns))


@pytest.mark.parametrize("scheme", ["http", "https"])
def test_a_close_in_any_turn_of_the_loop_ends_a_request_that_gets_no_reply(listener, scheme):
    async def close_after(turns):
        transport = transport_to(scheme, listener)
        waiting = asyncio.create_task(transport.request("POST", "/", until=math.inf, repeatable=False))
        for _ in range(turns):
            await asyncio.sleep(0)
        await transport.close()
        with pytest.raises(PhxQueueError, match=r"^closed"):
            await asyncio.wait_for(waiting, TIMEOUT_S)

    for turns in range(30):
        asyncio.run(close_after(turns))


@pytest.mark.parametrize(("scheme", "probes"), [("http", False), ("https", False), ("http", True)])
def test_an_attempt_without_a_reply_ends_at_its_time_limit(listener, scheme, probes):
    async def main():
        transport = transport_to(scheme, listener)
        return await transport._send(transport._servers[0], _Attempt("POST", "/", {}), 0.05, probes)

    assert asyncio.run(asyncio.wait_for(main(), TIMEOUT_S)).code == "timeout"


def test_an_attempt_gets_more_time_if_its_limit_has_passed_while_the_process_was_frozen(listener, monkeypatch):
    monkeypatch.setattr(_io, "_STALL_GRACE_S", TIMEOUT_S)

    async def main():
        loop, transport = asyncio.get_running_loop(), transport_to("http", listener)
        attempt = _Attempt("GET", "/", {})
        with monkeypatch.context() as patch:
            # The attempt seems to have begun long before the next turn of the loop.
            patch.setattr(_transport, "now", lambda: _io.now() - 2 * TIMEOUT_S)
            sending = asyncio.create_task(transport._send(transport._servers[0], attempt, TIMEOUT_S, False))
            await asyncio.sleep(0)
        with (await loop.sock_accept(listener))[0] as peer:
            assert await loop.sock_recv(peer, 65_536)
            peer.sendall(PLAIN)
            outcome = await sending
        await transport.close()
        return outcome

    assert asyncio.run(asyncio.wait_for(main(), TIMEOUT_S)) == {"a": 1}


def test_an_attempt_that_is_given_up_in_its_tls_handshake_closes_its_socket(listener):
    async def main():
        loop, waiting = asyncio.get_running_loop(), begin("https", listener)
        peer, _ = await loop.sock_accept(listener)
        with peer:
            while await loop.sock_recv(peer, 65_536):
                waiting.cancel()

    asyncio.run(asyncio.wait_for(main(), TIMEOUT_S))


def test_a_server_sees_a_close_although_a_forked_process_has_a_copy_of_its_socket(listener):
    async def main():
        loop, url = asyncio.get_running_loop(), parse_urls(f"http://127.0.0.1:{listener.getsockname()[1]}")[0]
        connected, address = await _http.open_socket(await _http.look_up(url))
        with connected.dup(), (await loop.sock_accept(listener))[0] as accepted:
            (await _http.open_connection(connected, address, url, None)).close()
            return await asyncio.wait_for(loop.sock_recv(accepted, 1), TIMEOUT_S)

    assert asyncio.run(main()) == b""


def test_a_close_in_a_forked_process_leaves_the_connection_of_its_parent_open(listener, monkeypatch):
    async def main():
        loop, url = asyncio.get_running_loop(), parse_urls(f"http://127.0.0.1:{listener.getsockname()[1]}")[0]
        connected, address = await _http.open_socket(await _http.look_up(url))
        with connected.dup() as of_parent, (await loop.sock_accept(listener))[0] as accepted:
            connection = await _http.open_connection(connected, address, url, None)
            monkeypatch.setattr(connection, "_pid", -1, raising=False)
            connection.close()
            of_parent.send(b"x")
            return await asyncio.wait_for(loop.sock_recv(accepted, 1), TIMEOUT_S)

    assert asyncio.run(main()) == b"x"


def test_a_handshake_offers_only_http_1_although_another_library_has_used_the_tls_context(listener):
    async def main():
        loop, tls = asyncio.get_running_loop(), ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        tls.set_alpn_protocols(["h2", "http/1.1"])
        server = _transport._Server(_http.Url.parse(f"https://127.0.0.1:{listener.getsockname()[1]}"), tls)
        sending = asyncio.create_task(server.send(_Attempt("GET", "/", {})))
        with (await loop.sock_accept(listener))[0] as peer:
            hello = await loop.sock_recv(peer, 65_536)
        await sending
        return hello

    # The list of protocols begins with its length, and so does each name.
    assert b"\x00\x09\x08http/1.1" in asyncio.run(asyncio.wait_for(main(), TIMEOUT_S))


def test_a_handshake_names_an_absolute_host_without_its_last_dot(listener):
    async def main():
        loop, tls = asyncio.get_running_loop(), ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        connected, url = socket.create_connection(listener.getsockname()), _http.Url.parse("https://queue.test.")
        opening = asyncio.create_task(_http.open_connection(connected, "127.0.0.1", url, tls))
        with (await loop.sock_accept(listener))[0] as peer:
            hello = await loop.sock_recv(peer, 65_536)
        await asyncio.gather(opening, return_exceptions=True)
        return hello

    # The name follows its length.
    assert b"\x00\x0aqueue.test" in asyncio.run(asyncio.wait_for(main(), TIMEOUT_S))


def ask(listener, *replies, path="/"):
    """Makes one request for each reply, which is a list of writes. None closes the connection.

    Returns the outcomes, the heads of the requests, and the number of connections.
    """
    waiting, heads, writers, writing = list(replies), [], [], asyncio.Lock()

    async def let_the_client_read():
        # On loopback, written bytes are readable at once, and each turn of the loop polls the sockets.
        for _ in range(10):
            await asyncio.sleep(0)

    async def serve(reader, writer):
        writers.append(writer)
        while waiting and not writer.is_closing() and (line := await reader.readline()):
            heads.append(line + await reader.readuntil(b"\r\n\r\n"))
            async with writing:
                for part in waiting.pop(0):
                    writer.close() if part is None else writer.write(part)
                    await let_the_client_read()

    async def main():
        url = _http.Url.parse(f"http://127.0.0.1:{listener.getsockname()[1]}/prefix/")
        server, outcomes = _transport._Server(url, None), []
        async with await asyncio.start_server(serve, sock=listener):
            for _ in replies:
                outcomes.append(await server.send(_Attempt("GET", path, {})))
                async with writing:
                    await let_the_client_read()
            await server.close()
            for writer in writers:
                writer.close()
        return outcomes

    return asyncio.run(asyncio.wait_for(main(), TIMEOUT_S)), heads, len(writers)


OK = b"HTTP/1.1 200 OK\r\n"
PLAIN = OK + b'content-length: 7\r\n\r\n{"a":1}'
PACKED = gzip.compress(b'{"a":1}')


@pytest.mark.parametrize(
    ("parts", "connections"),
    [
        pytest.param([PLAIN[:-3], PLAIN[-3:]], 1, id="with its content in pieces"),
        pytest.param([PLAIN.replace(OK, OK + b"Connection: Close\r\n")], 2, id="announcing its close"),
        pytest.param([PLAIN[:9], PLAIN[9:-3], PLAIN[-3:]], 1, id="in pieces"),
        pytest.param(
            [OK + b'transfer-encoding: chunked\r\n\r\n3\r\n{"a\r\n', b'4\r\n":1}\r\n0\r\n\r\n'], 1, id="chunked"
        ),
        pytest.param([b"HTTP/1.1 103 Early Hints\r\n\r\n", PLAIN], 1, id="after a hint"),
        pytest.param(
            [OK + b"content-encoding: gzip\r\ncontent-length: %d\r\n\r\n" % len(PACKED), PACKED], 1, id="gzip"
        ),
        pytest.param([b'HTTP/1.0 200 OK\r\n\r\n{"a":1}', None], 2, id="without a length"),
        pytest.param([PLAIN, None], 2, id="closed afterwards"),
        pytest.param([PLAIN, b"HTTP/1.1 408 Timeout\r\n\r\n"], 2, id="with an unasked reply afterwards"),
        pytest.param([PLAIN + b"HTTP/1.1 408 Timeout\r\n\r\n"], 2, id="with an unasked reply at once"),
    ],
)
def test_a_reply_is_read_and_its_connection_is_reused_only_if_it_is_clean(listener, parts, connections):
    outcomes, _, count = ask(listener, parts, [PLAIN])
    assert outcomes == [{"a": 1}, {"a": 1}]
    assert count == connections


@pytest.mark.parametrize(
    "parts", [[None], [PLAIN[:-1], None], [b"SSH-2.0-OpenSSH\r\n\r\n"]], ids=["none", "cut", "not HTTP"]
)
def test_a_broken_reply_counts_as_none(listener, parts):
    [failure, following], _, _ = ask(listener, parts, [PLAIN])
    assert failure.code == "unreachable"
    assert following == {"a": 1}


def test_a_reply_beyond_the_limit_is_not_read_to_its_end(listener, monkeypatch):
    for module in (_http, _transport):
        monkeypatch.setattr(module, "REPLY_BYTES_MAX", 3)
    [failure], _, _ = ask(listener, [PLAIN[:-1]])
    assert "more than 3 bytes" in failure.detail


def test_a_path_follows_the_prefix_of_the_url_and_cannot_add_a_header(listener):
    _, [head], _ = ask(listener, [PLAIN], path="/a b?key=\u00e9%2F\r\nx: y#z")
    assert head.startswith(b"GET /prefix/a%20b?key=%C3%A9%2F%0D%0Ax:%20y HTTP/1.1\r\nhost: 127.0.0.1:")


@pytest.mark.parametrize(
    ("text", "url"),
    [
        (" HTTP://Example.COM:80/?a#b ", "http://example.com"),
        ("https://[::1]:7400/queue/", "https://[::1]:7400/queue"),
        ("http://b\u00fccher.example", "http://xn--bcher-kva.example"),
        ("http://Fa\u00df\u3002example", "http://xn--fa-hia.example"),
        ("http://bu\u0308cher.example", "http://xn--bcher-kva.example"),
        ("http://queue_1:7400", "http://queue_1:7400"),
    ],
)
def test_a_url_is_normalised(text, url):
    assert [str(each) for each in parse_urls(text)] == [url]


@pytest.mark.parametrize(
    "text",
    ["", "host:7400", "ftp://host", "http://", "http://host:x", "http://host:70000", "http://[::1", "http://u:p@host"],
)
def test_a_text_that_is_no_url_of_a_server_is_refused(text):
    with pytest.raises(PhxQueueError, match="invalid_argument"):
        parse_urls(text)


def test_a_host_name_with_an_empty_label_is_refused():
    with pytest.raises(PhxQueueError, match="invalid_argument"):
        parse_urls("http://a..example")
