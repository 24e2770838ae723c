"""The slow tests of a pool that serves a module of handlers."""

import socket

import pytest
from pool_handlers_setup import free_port, probe
from pools import is_running, result
from support import TIMEOUT_S, until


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


def test_a_decorated_async_handler_gets_its_message_although_each_process_takes_only_one(pools):
    pools.blocking.group("decorated").create()
    pools.blocking.group().pause()
    pools.start("--max-messages=1", f"--queue={pools.blocking.name}", handlers="pool_jobs:mixed")
    assert result(pools.blocking, pools.blocking.send("a"), group="decorated") == 1


def test_a_memory_limit_that_is_too_low_still_lets_each_process_handle_a_message(pools):
    pools.start("--max-memory=1MB")
    sent = pools.blocking.send_batch({"body": "a"} for _ in range(2))
    assert len({result(pools.blocking, each) for each in sent}) == 2


def test_healthz_fails_while_the_pool_stops_and_ignores_silent_connections(pools):
    pool = pools.start(f"--health-listen=127.0.0.1:{(port := free_port())}")
    pools.run(pools.blocking, "wait")
    silent = [socket.create_connection(("127.0.0.1", port)) for _ in range(80)]
    assert probe(port) == 200
    pool.terminate()
    until(lambda: probe(port) == 503)
    for connection in silent:
        connection.close()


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


def test_a_port_that_is_taken_fails_the_start(pools):
    with socket.create_server(("127.0.0.1", 0)) as taken:
        assert pools.start(f"--health-listen=127.0.0.1:{taken.getsockname()[1]}").wait(TIMEOUT_S) == 1
    assert "cannot listen on the address of --health-listen" in pools.log
