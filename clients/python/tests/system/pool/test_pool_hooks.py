"""`on_start` and `on_stop`."""

from pool_hooks_setup import APP, CLOSE, OPEN, calls
from pools import result


def test_each_recycled_process_runs_the_hooks_around_its_handlers_and_can_still_send(pools):
    pools.start("--max-messages=2", handlers=APP)
    first, _, second = (result(pools.awaiting, pools.awaiting.send(0)) for _ in range(3))
    assert pools.stop() == 0
    assert calls(pools, first) == [*OPEN, "handle", "handle", *CLOSE]
    assert calls(pools, second) == [*OPEN, "handle", *CLOSE]
    assert [message.body for message in pools.patient.peek()] == ["goodbye"] * 2
