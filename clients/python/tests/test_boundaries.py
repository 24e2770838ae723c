"""The first and last cases of the client's own limits and counters."""

import threading

import pytest
from support import TIMEOUT_MS, stored

from phxqueue import PhxQueueError
from phxqueue._sending import sender as _sender


@pytest.mark.parametrize("name", [".", ".."])
def test_a_signal_name_that_a_url_would_drop_is_refused(queue, name):
    with pytest.raises(PhxQueueError, match="part of a URL"):
        queue.signal(queue.send(1).id, name)


def test_messages_above_the_size_of_a_request_go_alone_and_their_batch_waits_for_the_last(client, queue, monkeypatch):
    monkeypatch.setattr(_sender, "_REQUEST_BYTES_MAX", 1)
    assert len(queue.send_batch({"body": body} for body in (1, 2, 3))) == 3
    assert stored(client, queue) == ["1", "2", "3"]


def test_a_worker_reuses_its_idle_thread(queue):
    threads = set()
    sent = queue.send_batch({"body": body} for body in range(3))
    worker = queue.work(lambda _: threads.add(threading.current_thread()), concurrency=1)
    queue.result(sent[-1].id, timeout_ms=TIMEOUT_MS)
    worker.close()
    assert len(threads) == 1
