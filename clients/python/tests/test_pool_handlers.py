"""A pool that serves a module of handlers: the choice of queues, the replacement of processes, and /healthz."""

import argparse
import http.client
import socket
import ssl

import pytest
from pools import is_running
from support import TIMEOUT_MS, TIMEOUT_S, full_tier, status, until, until_state

import phxqueue
from phxqueue._command import add_flags
from phxqueue._pool.rescue import describe_server


def result(queue, sent, **options):
    return queue.result(sent.id, timeout_ms=TIMEOUT_MS, **options)


def probe(port, path="/healthz"):
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=TIMEOUT_S)
    try:
        connection.request("GET", path)
        return connection.getresponse().status
    except ConnectionRefusedError:
        return None
    finally:
        connection.close()


def free_port():
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return listener.getsockname()[1]


def test_one_process_serves_the_blocking_async_decorated_and_batch_handlers_of_the_chosen_queues(pools):
    blocking, awaiting, port = pools.blocking, pools.awaiting, free_port()
    for group in ("decorated", "shielded", "row", "query"):
        blocking.group(group).create()
    awaiting.group("batches").create()
    unserved, plain, first, _ = pools.patient.send("a"), blocking.send("a"), awaiting.send("a"), awaiting.send("b")
    flags = [f"--queue={blocking.name},{awaiting.name}", f"--health-listen=127.0.0.1:{port}"]
    pools.start(*flags, handlers="pool_jobs:mixed")
    assert result(blocking, plain) == result(awaiting, first)
    assert result(blocking, plain, group="decorated") == 1
    assert result(blocking, plain, group="shielded") == 1
    assert result(blocking, plain, group="row") == {"id": 1}
    assert result(blocking, plain, group="query") == {"id": 1}
    assert result(awaiting, first, group="batches") == ["a", "b"]
    assert result(blocking, blocking.send("fork and exit")) == 3
    for body in ("fork and return", "fork and stay"):
        assert result(blocking, blocking.send(body)) == result(blocking, plain)
    until_state(blocking, blocking.send("exit"), "dead")
    assert probe(port) == 200
    assert probe(port, "/") == 404
    assert pools.stop() == 0
    assert status(pools.patient, unserved)["state"] == "ready"


@full_tier
def test_a_process_is_replaced_after_its_messages_or_at_its_memory_limit_once_its_handlers_have_ended(pools):
    queue = pools.blocking
    pools.start("--max-messages=3", "--max-memory=90MB", "--concurrency=5")
    waiting, first = pools.run(queue, "wait")
    others = queue.send_batch({"body": "a"} for _ in range(3))
    until(lambda: "has had 3 messages" in pools.log)
    pools.open_gate()
    assert result(queue, waiting) == first
    pids = [result(queue, sent) for sent in others]
    assert pids.count(first) == 2
    [second] = set(pids) - {first}
    assert result(queue, queue.send("leak")) == second
    until(lambda: not is_running(second))
    assert "MiB of memory" in pools.log


@full_tier
def test_a_decorated_async_handler_gets_its_message_although_each_process_takes_only_one(pools):
    pools.blocking.group("decorated").create()
    pools.blocking.group().pause()
    pools.start("--max-messages=1", f"--queue={pools.blocking.name}", handlers="pool_jobs:mixed")
    assert result(pools.blocking, pools.blocking.send("a"), group="decorated") == 1


@full_tier
def test_a_memory_limit_that_is_too_low_still_lets_each_process_handle_a_message(pools):
    pools.start("--max-memory=1MB")
    sent = pools.blocking.send_batch({"body": "a"} for _ in range(2))
    assert len({result(pools.blocking, each) for each in sent}) == 2


@full_tier
def test_healthz_fails_while_the_pool_stops_and_ignores_silent_connections(pools):
    pool = pools.start(f"--health-listen=127.0.0.1:{(port := free_port())}")
    pools.run(pools.blocking, "wait")
    silent = [socket.create_connection(("127.0.0.1", port)) for _ in range(80)]
    assert probe(port) == 200
    pool.terminate()
    until(lambda: probe(port) == 503)
    for connection in silent:
        connection.close()


@full_tier
@pytest.mark.parametrize(
    ("handlers", "flags", "text"),
    [
        ("pool_jobs:handlers", ["--queue=other"], "--queue 'other' has no handler: choose among q-"),
        ("pool_jobs:handlers", ["--batch-size=2"], "use @handlers.on_batch"),
        ("pool_jobs:empty", [], "there is no handler"),
        ("pool_jobs:blocking", [], "is not a phxqueue.Handlers, so it needs --queue"),
    ],
)
def test_a_choice_of_handlers_that_cannot_work_fails_the_start(pools, handlers, flags, text):
    assert pools.start(*flags, handlers=handlers).wait(TIMEOUT_S) == 1
    assert text in pools.log


@full_tier
def test_a_port_that_is_taken_fails_the_start(pools):
    with socket.create_server(("127.0.0.1", 0)) as taken:
        assert pools.start(f"--health-listen=127.0.0.1:{taken.getsockname()[1]}").wait(TIMEOUT_S) == 1
    assert "cannot listen on the address of --health-listen" in pools.log


def test_a_tls_context_that_cannot_list_its_authorities_does_not_fail_the_start():
    class SystemContext(ssl.SSLContext):
        """The package truststore has such a context."""

        def get_ca_certs(self, binary_form=False):
            raise NotImplementedError

    with phxqueue.Client("https://127.0.0.1:1", tls=SystemContext(ssl.PROTOCOL_TLS_CLIENT)) as client:
        assert describe_server(client._settings)["authorities"] == ""


def parse(flag):
    add_flags(parser := argparse.ArgumentParser(exit_on_error=False))
    return parser.parse_args([flag])


@pytest.mark.parametrize(
    ("text", "size"),
    [("500MB", 500 * 10**6), ("1.5 GiB", 3 * 2**29), ("512Mi", 2**29), ("2g", 2 * 10**9), ("3000000", 3 * 10**6)],
)
def test_a_memory_limit_has_the_units_of_the_command_line(text, size):
    assert parse(f"--max-memory={text}").max_memory == size


@pytest.mark.parametrize(
    "flag", ["--max-memory=200000", "--max-memory=5 parsecs", "--max-messages=0", "--health-listen=8000"]
)
def test_a_value_that_is_probably_a_mistake_is_refused(flag):
    with pytest.raises(argparse.ArgumentError, match="must be"):
        parse(flag)
