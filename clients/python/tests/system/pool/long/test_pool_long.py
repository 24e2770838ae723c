"""The slow tests of the command `python -m phxqueue work`."""

import os
import signal
import socket

import pytest
from pool_checks import check_stop_after_timeout, check_stop_with_running_handlers, finish, read_until, state_of
from support import TIMEOUT_MS, until, until_state


def test_a_killed_pool_leaves_no_processes_and_releases_its_messages(start, queue):
    sent = queue.send("never")
    pool = start("pool_app:wait_with_child")
    assert pool.stdout.readline()
    pool.kill()
    finish(pool)
    assert state_of(queue, sent) == ("ready", 0)


def test_the_stop_timeout_ends_a_process_whose_event_loop_is_blocked(start, queue):
    sent = queue.send("never")
    pool = start("pool_app:block_loop", "--stop-timeout-ms=0")
    pool.stdout.readline()
    pool.terminate()
    read_until(pool, "killing the processes")
    assert finish(pool) == 1
    assert state_of(queue, sent) == ("ready", 0)


def test_a_handler_inherits_no_module_and_can_start_and_terminate_processes(start, queue):
    start("pool_app:use_processes")
    assert queue.result(queue.send(1).id, timeout_ms=TIMEOUT_MS) == [True, -signal.SIGTERM, 3]


def test_a_queue_object_brings_its_client_and_codec_to_a_batch_handler(start, queue):
    start("pool_app:forward", "--queue=pool_app:texts", "--batch-size=2", f"--batch-wait-ms={TIMEOUT_MS}")
    first, _ = queue.send(1), queue.send(2)
    assert queue.result(first.id, timeout_ms=TIMEOUT_MS) == ["1", "2"]
    until(lambda: queue.info()["sent"] == 3)


def test_a_server_that_is_down_does_not_fail_the_start(start):
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        pool = start("pool_app:wait", f"--url=http://127.0.0.1:{closed.getsockname()[1]}")
        read_until(pool, "server does not answer")
        pool.kill()
        finish(pool)


def test_a_keyboard_interrupt_that_an_async_handler_raises_costs_an_attempt(start, queue):
    sent = queue.send(1, retry={"max_attempts": 1})
    start("pool_app:interrupt")
    assert until_state(queue, sent, "dead")["reason"] == "KeyboardInterrupt"


@pytest.mark.skipif(not os.path.isdir("/dev/shm"), reason="this system does not list shared memory as files")
def test_the_shared_memory_of_a_process_that_dies_is_removed(start, queue):
    queue.send(1)
    name = start("pool_app:crash_with_shared_memory").stdout.readline().strip()
    assert name
    until(lambda: not os.path.exists(f"/dev/shm/{name}"))


def test_a_module_can_patch_the_standard_library_with_gevent(start, queue):
    pool = start("pool_gevent_app:fetch")
    assert queue.result(queue.send(1).id, timeout_ms=TIMEOUT_MS) is True
    pool.terminate()
    assert finish(pool) == 0


def test_sigterm_lets_async_handlers_finish_while_their_leases_are_extended(start, queue, tmp_path):
    check_stop_with_running_handlers(start, queue, tmp_path, "wait_async")


def test_one_signal_stops_a_pool_whose_async_handler_has_timed_out_and_still_runs(start, queue):
    check_stop_after_timeout(start, queue, "wait_async")
