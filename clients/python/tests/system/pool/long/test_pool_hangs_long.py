"""The slow tests of handlers that hang. In these queues, a healthy message that loses an attempt is dead."""

import os
import signal
import subprocess
import time

import pytest
from pool_hangs_setup import LIMITS, hook_of
from pools import is_running, result
from support import TIMEOUT_MS, TIMEOUT_S, status, until, until_extended, until_state


@pytest.mark.parametrize("body", ["hang", "hang in a task"])
def test_a_handler_that_blocks_the_event_loop_does_not_time_the_others_out(pools, body):
    queue = pools.awaiting
    pools.start(*LIMITS)
    neighbour, pid = pools.run(queue, "wait")
    culprit, _ = pools.run(queue, body)
    pools.open_gate()
    assert result(queue, neighbour) != pid
    until_state(queue, culprit, "dead")
    assert hook_of(pools, culprit)["code"] == "handler_timeout"
    # Only a task of the handler's own hides the culprit.
    assert len(pools.events("start", culprit)) == (1 if body == "hang" else 2)


def test_after_the_grace_period_the_process_is_killed_and_its_other_messages_are_released(pools):
    pools.start(*LIMITS)
    neighbour, pid = pools.run(pools.patient, "wait")
    pools.run(pools.blocking, "hang")
    until(lambda: len(pools.events("start", neighbour)) == 2)
    assert not is_running(pid)
    assert "run alone" not in pools.log


def test_a_handler_that_ends_when_it_is_cancelled_gets_no_process_killed(pools):
    pools.start(*LIMITS)
    neighbour, pid = pools.run(pools.patient, "wait")
    until_state(pools.awaiting, pools.awaiting.send("await for ever"), "dead")
    # The grace period passes.
    time.sleep(2)
    pools.open_gate()
    assert result(pools.patient, neighbour) == pid


def test_the_parent_keeps_the_leases_and_the_time_of_handlers_while_another_holds_the_gil(pools):
    pools.start("--lease-ms=3000", "--timeout-ms=3000", f"--kill-after-ms={TIMEOUT_MS}")
    neighbour, pid = pools.run(pools.blocking, "wait")
    slow, _ = pools.run(pools.patient, "hold the GIL until the gate opens")
    unread = pools.awaiting.send("a")
    for _ in range(4):
        until_extended(pools.patient, slow)
    assert status(pools.awaiting, unread)["state"] != "dead"
    pools.open_gate()
    assert result(pools.patient, slow) == pid
    assert result(pools.blocking, neighbour) == pid
    assert result(pools.awaiting, unread) == pid
    assert len(pools.events("start")) == 3


def test_one_signal_ends_a_pool_whose_handler_holds_the_gil(pools):
    pools.start(*LIMITS)
    culprit, _ = pools.run(pools.blocking, "hold the GIL")
    assert pools.stop() == 0
    assert status(pools.blocking, culprit)["state"] == "dead"
    assert f"on_dead_letter has not ended for the message {culprit.id}" in pools.log


def test_the_stop_timeout_releases_the_message_of_a_frozen_process(pools):
    pools.start("--stop-timeout-ms=0")
    sent, _ = pools.run(pools.patient, "hold the GIL")
    assert pools.stop() == 1
    assert status(pools.patient, sent)["state"] == "ready"


def test_a_process_that_hangs_outside_of_its_handlers_is_replaced(pools):
    pools.start(*LIMITS)
    pid = result(pools.blocking, pools.blocking.send("a"))
    os.kill(pid, signal.SIGSTOP)
    assert result(pools.blocking, pools.blocking.send("a")) != pid


@pytest.mark.parametrize("kind", ["blocking", "awaiting"])
def test_a_process_whose_hook_hangs_is_replaced_and_the_hook_is_not_repeated(pools, kind):
    queue = getattr(pools, kind)
    pools.start(*LIMITS)
    sent, pid = pools.run(queue, "fail and hang in the hook")
    until(lambda: not is_running(pid))
    assert result(queue, queue.send("a")) != pid
    assert "because on_dead_letter has exceeded its time limit" in pools.log
    assert hook_of(pools, sent)["pid"] == pid


def test_a_process_that_holds_the_gil_does_not_outlive_a_parent_that_is_killed(pools):
    pool = pools.start()
    _, pid = pools.run(pools.patient, "hold the GIL")
    pool.kill()
    try:
        # The output ends when no process holds it open.
        pool.communicate(timeout=TIMEOUT_S)
    except subprocess.TimeoutExpired:
        os.killpg(pid, signal.SIGKILL)
        raise
