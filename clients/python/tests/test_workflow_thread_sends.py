"""Follow-ups that a thread of the application adds while a step runs."""

import threading
import uuid
from concurrent.futures import ThreadPoolExecutor

import pytest
from flows import DAY_MS, both_forms, done
from support import TIMEOUT_S


@pytest.fixture
def emails(flow):
    bodies = []
    flow.client.create_queue("emails").work(lambda message: bodies.append(message.body))
    return bodies


@pytest.fixture
def thread():
    with ThreadPoolExecutor(1) as pool:
        yield pool


@both_forms
@pytest.mark.parametrize("ending", ["return", "ack", "continue"])
def test_a_run_that_lacks_them_makes_a_dead_letter_that_a_redrive_mends(flow, emails, thread, form, ending):
    errors = [ConnectionError()]

    async def handler(message):
        if message.step.carried:
            return
        await done(message.step.run("notify", lambda: thread.submit(message.send_on_ack, "emails", "ada").result()))
        if errors:
            raise errors.pop()
        message.send_on_ack("emails", "bob")
        if ending != "return":
            await done(message.ack() if ending == "ack" else message.step.continue_as_new(1))

    found = flow.run(handler, form)
    assert (found["state"], emails) == ("dead", [])
    assert 'skipped step "notify"' in found["errors"][-1]["reason"]
    flow.queue.redrive_dead_letters(all=True, from_step="notify")
    assert (flow.settle()["outcome"], emails) == ("acknowledged", ["ada", "bob"])


@both_forms
@pytest.mark.parametrize("make_body", [str, uuid.uuid4])
def test_a_thread_of_the_handler_adds_them_in_every_run(flow, emails, thread, form, make_body):
    has_begun = threading.Event()

    async def handler(message):
        sent = thread.submit(lambda: has_begun.wait(TIMEOUT_S) and message.send_on_ack("emails", make_body()))
        await done(message.step.run("beside", lambda: has_begun.set() or sent.result()))
        sent.result()
        await done(message.step.sleep("pause", DAY_MS))

    flow.run(handler, form)
    assert (flow.skip()["outcome"], len(emails)) == ("acknowledged", 1)
