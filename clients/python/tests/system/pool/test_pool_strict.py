"""The flag `--strict` of the pool."""

import pytest
from support import TIMEOUT_MS, TIMEOUT_S


def test_the_flag_makes_the_client_of_each_process_strict(start, queue):
    start("pool_strict_app:report", "--strict")
    assert queue.result(queue.send(None).id, timeout_ms=TIMEOUT_MS) == ["invalid_argument", "true"]


@pytest.mark.parametrize(
    ("flags", "text"),
    [
        (["--queue=pool_strict_app:lenient", "--strict"], "give that client strict=True"),
        (["--queue=pool_strict_app:strict", "--url=http://127.0.0.1:1"], "--url has no effect"),
    ],
)
def test_a_strict_pool_does_not_start_with_a_flag_that_has_no_effect(start, flags, text):
    pool = start("pool_strict_app:report", *flags)
    assert text in pool.communicate(timeout=TIMEOUT_S)[1]
    assert pool.returncode == 1
