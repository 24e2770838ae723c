"""Reports of progress that fail."""

from concurrent.futures import Future

import pytest
from support import TIMEOUT_MS

from phxqueue import PhxQueueError
from phxqueue._transport.transport import Transport

OUTAGE = PhxQueueError("unavailable", "no majority", retryable=True)


@pytest.fixture
def fail_extensions(monkeypatch):
    results = Transport.results

    def fail_extensions(error):
        async def answer(transport, path, *rest):
            if path.endswith("/extend"):
                raise error
            return await results(transport, path, *rest)

        monkeypatch.setattr(Transport, "results", answer)

    return fail_extensions


@pytest.mark.parametrize(
    ("error", "is_given_up", "code"),
    [
        (OUTAGE, False, None),
        (PhxQueueError("bad_reply", "the page of a proxy", status=500), False, None),
        (OUTAGE, True, "unavailable"),
        (PhxQueueError("lease_lost", "revoked"), False, "lease_lost"),
        (PhxQueueError("forbidden", "no right"), False, "forbidden"),
    ],
)
def test_a_worker_hides_only_an_outage_and_only_while_it_holds_the_message(
    queue, fail_extensions, error, is_given_up, code
):
    raised = Future()

    def handle(message):
        fail_extensions(error)
        if is_given_up:
            message._session.io.post(message._lease._expire)
            message.aborted.wait()
        try:
            raised.set_result(message.progress(1))
        except PhxQueueError as failure:
            raised.set_result(failure.code)

    queue.update(max_attempts=1)
    queue.send(1)
    queue.work(handle)
    assert raised.result(TIMEOUT_MS / 1000) == code


def test_a_caller_that_keeps_its_own_lease_learns_of_an_outage(queue, fail_extensions):
    queue.send(1)
    [message] = queue.receive()
    fail_extensions(OUTAGE)
    with pytest.raises(PhxQueueError, match="no majority"):
        message.progress(1)
