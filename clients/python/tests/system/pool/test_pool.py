"""The command `python -m phxqueue work`."""

import os
import signal

import pytest
from pool_checks import check_stop_after_timeout, check_stop_with_running_handlers, finish, read_until, state_of
from support import TIMEOUT_MS, TIMEOUT_S, until


def test_sigterm_lets_handlers_finish_while_their_leases_are_extended(start, queue, tmp_path):
    check_stop_with_running_handlers(start, queue, tmp_path, "wait")


def test_a_process_that_dies_is_replaced_with_growing_pauses_and_leaves_no_children(start, queue, tmp_path):
    queue.send("never")
    pool = start("pool_app:wait_with_child")
    pid = int(pool.stdout.readline())
    (tmp_path / "broken").touch()
    os.kill(pid, signal.SIGKILL)
    first = read_until(pool, rf"process {pid} ended with signal 9, replacing it in (\S+) s")
    read_until(pool, "ended with status 1")
    third = read_until(pool, r"ended with status 1, replacing it in (\S+) s")
    assert float(third[1]) >= 2 * float(first[1])
    (tmp_path / "broken").unlink()
    assert queue.result(queue.send(".").id, timeout_ms=TIMEOUT_MS) == 1
    pool.terminate()
    assert finish(pool) == 0


def test_a_second_signal_releases_the_messages_and_commits_no_half_of_a_transaction(start, queue, tmp_path):
    sent = queue.send("gate")
    pool = start("pool_app:book")
    pool.stdout.readline()
    until(lambda: pool.send_signal(signal.SIGINT) or pool.poll() is not None)
    assert finish(pool) == 1
    assert state_of(queue, sent) == ("ready", 0)
    (tmp_path / "gate").touch()
    start("pool_app:book")
    assert queue.result(sent.id, timeout_ms=TIMEOUT_MS) == [["debit"], ["credit"]]


@pytest.mark.parametrize(
    ("arguments", "text", "exit_status"),
    [
        (["pool_app.wait"], "must have the form package.module:name", 1),
        (["pool_app:wiat", "--processes=2"], "the module pool_app has no 'wiat'", 1),
        (["pool_app:wait", "--queue=pool_app:client"], "must be a queue", 1),
        (["pool_app:wait", "--processes=0"], "must be an integer from 1 to 1024", 2),
        (["pool_app:wait", "--pool", "4"], "unrecognized arguments: --pool", 2),
    ],
)
def test_a_pool_that_cannot_start_says_why_and_fails(start, arguments, text, exit_status):
    pool = start(*arguments)
    assert text in pool.communicate(timeout=TIMEOUT_S)[1]
    assert pool.returncode == exit_status


def test_an_async_handler_behind_a_decorator_runs_in_its_first_attempt_also_after_two_dashes(start, queue):
    start("--concurrency=2", "--", "pool_app:decorated")
    assert queue.result(queue.send(1).id, timeout_ms=TIMEOUT_MS) == 1


def test_one_signal_stops_a_pool_whose_handler_has_timed_out_and_still_runs(start, queue):
    check_stop_after_timeout(start, queue, "block_loop")
