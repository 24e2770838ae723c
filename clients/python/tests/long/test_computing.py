"""An application whose jobs compute."""

import time

from support import TIMEOUT_MS


def test_jobs_that_compute_for_longer_than_their_lease_run_once(queue):
    def report(message):
        end = time.monotonic() + 3
        while time.monotonic() < end:
            sum(n * n for n in range(1_000))
        return message.attempt

    sent = [queue.send(month) for month in ("May", "June")]
    queue.work(report, lease_ms=2_000, concurrency=2)
    assert [queue.result(each.id, timeout_ms=TIMEOUT_MS) for each in sent] == [1, 1]
