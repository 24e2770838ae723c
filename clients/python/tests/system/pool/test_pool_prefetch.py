"""The pool with `--prefetch`."""

import pytest
from support import attempts_of, until


@pytest.mark.parametrize("body", ["crash", "hold the GIL until the gate opens"])
def test_the_pool_releases_the_waiting_messages_of_a_process_that_crashes_or_freezes(pools, body):
    queue = pools.blocking
    queue.update(max_attempts=3)
    first, *others = queue.send_batch({"body": each} for each in (body, 1, 2))
    pools.start("--prefetch=5", f"--queue={queue.name}")
    until(lambda: pools.events("start", first))
    queue.work(lambda _: None)
    assert attempts_of(queue, others) == [1, 1]
    pools.open_gate()
    assert body == "crash" or (attempts_of(queue, [first]), pools.stop(), len(pools.events("start"))) == ([1], 0, 1)
