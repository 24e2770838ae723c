"""Hooks that fail, and hooks of a process that ends early."""

from pool_hooks_setup import APP, CLOSE, OPEN, calls
from pools import result
from support import TIMEOUT_S, status, until


def test_a_failed_start_hook_fails_the_pool_despite_a_thread_and_costs_no_attempt(pools):
    for name in ("fail-open_async", "thread"):
        (pools.folder / name).touch()
    sent = pools.awaiting.send(0)
    assert pools.start(handlers=APP).wait(TIMEOUT_S) == 1
    assert "the on_start hook open_async has failed" in pools.log and "open_async is broken" in pools.log
    assert calls(pools) == ["open_async"]
    assert status(pools.awaiting, sent)["attempts"] == 0


def test_a_replacement_whose_start_hook_fails_is_tried_again(pools):
    pools.start("--max-messages=1", handlers=APP)
    until(lambda: calls(pools) == OPEN)
    (pools.folder / "fail-open_async").touch()
    pools.awaiting.send(0)
    until(lambda: "ended with status 1, replacing it" in pools.log)
    (pools.folder / "fail-open_async").unlink()
    assert result(pools.awaiting, pools.awaiting.send(0))


def test_stop_hooks_wait_for_a_blocking_handler_and_all_run_although_one_fails(pools):
    (pools.folder / "fail-close_plain").touch()
    pool = pools.start("--queue", pools.blocking.name, handlers=APP)
    pools.blocking.send(0)
    until(lambda: "block" in calls(pools))
    pool.terminate()
    until(lambda: "stopping" in pools.log)
    pools.open_gate()
    assert pool.wait(TIMEOUT_S) == 1
    assert calls(pools) == [*OPEN, "block", "unblock", *CLOSE]
    assert "close_plain is broken" in pools.log


def test_a_process_that_is_replaced_after_a_timeout_runs_its_stop_hooks(pools):
    pools.start("--timeout-ms=100", handlers=APP)
    pools.awaiting.send(600)
    until(lambda: "close_async" in calls(pools))


def test_a_process_that_abandons_a_handler_skips_its_stop_hooks(pools):
    pools.start("--stop-timeout-ms=0", handlers=APP)
    sent = pools.blocking.send(0)
    until(lambda: "block" in calls(pools))
    assert pools.stop() == 1
    assert calls(pools) == [*OPEN, "block"]
    assert status(pools.blocking, sent)["state"] == "ready"


def test_an_async_handler_that_exits_ends_its_process_without_the_stop_hooks(pools):
    pools.start(handlers=APP)
    pools.awaiting.send("exit")
    until(lambda: calls(pools) == [*OPEN, "handle", *OPEN])
    assert "ended with status 3" in pools.log


def test_a_stop_hook_that_hangs_does_not_keep_the_pool_from_stopping(pools):
    (pools.folder / "hang").touch()
    pools.start("--kill-after-ms=0", handlers=APP)
    result(pools.awaiting, pools.awaiting.send(0))
    pools.stop()
    assert "hangs outside of its handlers" in pools.log
