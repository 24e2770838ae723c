"""`message.log`."""

import logging

from support import TIMEOUT_MS, run_async, status, until_state

from phxqueue._error_text import append_to_log, with_log


def test_a_failed_attempt_keeps_its_own_lines_behind_the_stack(queue, caplog):
    def handle(message):
        message.log(f"attempt {message.attempt}")
        message.log("100%s")
        raise ValueError("declined")

    caplog.set_level(logging.INFO, "phxqueue")
    queue.update(max_attempts=2)
    sent = queue.send(1)
    queue.work(handle, on_error=lambda *_: None)
    dead = until_state(queue, sent, "dead")
    logs = [error["reason"].partition("ValueError: declined\n\n\nLog:\n")[2] for error in dead["errors"]]
    assert logs == ["attempt 1\n100%s", "attempt 2\n100%s"]
    assert dead["reason"] == "ValueError: declined"
    assert list(queue.dead_letters(reason="100%s")) == []
    record = next(each for each in caplog.records if each.name == "phxqueue.handler")
    assert sent.id in record.message and record.message.endswith(": attempt 1") and record.funcName == "handle"


def test_a_nack_without_a_stack_has_the_form_of_the_node_sdk(url, queue):
    async def fail(jobs):
        [message] = await jobs.receive()
        message.log("one")
        await message.nack("no", delay_ms=TIMEOUT_MS)

    sent = queue.send(1)
    run_async(url, queue, fail)
    assert status(queue, sent)["errors"][0]["reason"] == "no\n\nStack trace:\n\n\nLog:\none"


def test_the_log_keeps_the_last_whole_lines():
    assert append_to_log("a" * 3_070, "b") == "a" * 3_070 + "\nb"
    assert append_to_log("a" * 3_070 + "\nb", "c") == "b\nc"
    assert append_to_log("a", "€" * 2_000) == "€" * 1_024
    assert append_to_log(None, "\ud800") == "\ufffd"


def test_a_long_error_keeps_the_end_of_its_stack_and_the_last_line_of_a_django_task():
    run, log = '\nRun: {"exception": "ValueError"}', "l" * 3_072
    reason = with_log("é" * 2_000 + "\n\nStack trace:\n" + "é" * 2_000 + "end" + run, log)
    assert len(reason.encode()) <= 8_192
    assert reason.startswith("é" * 1_000) and reason.endswith(f"éend\n\nLog:\n{log}{run}")
    assert len(with_log("r" * 8_192, log).encode()) == 8_192
