"""`--reload`."""

from pool_hooks_setup import APP, CLOSE, OPEN, calls
from pools import result
from support import until

WAITING = "waiting for a change"


def save(pools, name, text):
    """Replaces the file in one step, so that no process reads half of it."""
    (pools.folder / "draft").write_text(text)
    (pools.folder / "draft").replace(pools.folder / name)


def test_the_pool_outlasts_a_missing_module_and_a_syntax_error_and_then_runs_the_new_code(pools):
    save(pools, "jobs.py", "from prices import PRICE\ndef handle(message): return PRICE")
    pools.start("--reload", "--processes=2", "--queue", pools.blocking.name, handlers="jobs:handle")
    until(lambda: WAITING in pools.log)
    save(pools, "prices.py", "PRICE = 1")
    assert result(pools.blocking, pools.blocking.send(0)) == 1
    save(pools, "prices.py", "PRICE = (")
    until(lambda: pools.log.count(WAITING) == 2)
    assert "SyntaxError" in pools.log
    sent = pools.blocking.send(0)
    save(pools, "prices.py", "PRICE = 2")
    assert result(pools.blocking, sent) == 2
    assert pools.stop() == 0
    assert pools.log.count("reloading") == 3


def test_a_signal_ends_the_wait_for_a_change(pools):
    pools.start("--reload", handlers="missing:handlers")
    until(lambda: WAITING in pools.log)
    assert pools.stop() == 0


def reload_during_handler(pools, *flags):
    pool = pools.start("--reload", *flags, handlers=APP)
    sent = pools.blocking.send(0)
    until(lambda: "block" in calls(pools))
    save(pools, "new.py", "")
    until(lambda: "reloading" in pools.log)
    return pool, sent


def test_a_reload_lets_handlers_and_stop_hooks_finish_before_the_next_start(pools):
    reload_during_handler(pools)
    pools.open_gate()
    until(lambda: calls(pools) == [*OPEN, "block", "unblock", *CLOSE, *OPEN])


def test_a_signal_during_a_reload_lets_handlers_finish_and_starts_nothing(pools):
    pool, _ = reload_during_handler(pools)
    pool.terminate()
    until(lambda: "stopping" in pools.log)
    pools.open_gate()
    until(lambda: pool.poll() is not None)
    assert (pool.returncode, calls(pools)) == (0, [*OPEN, "block", "unblock", *CLOSE])


def test_with_a_stop_timeout_a_running_message_moves_to_the_new_code_without_an_attempt(pools):
    _, sent = reload_during_handler(pools, "--stop-timeout-ms=0")
    until(lambda: calls(pools).count("block") == 2)
    pools.open_gate()
    result(pools.blocking, sent)
