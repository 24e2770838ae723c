"""The options `undo` and `final`: what an abort and a refusal undo, and what used-up attempts leave."""

import contextvars
import pickle
import threading
from datetime import date

import pytest
from flows import DAY_MS, both_forms, done, entries, fail
from orders import AT_ONCE, Gate, Providers, Refused, in_background
from support import TIMEOUT_S, until

import phxqueue
from phxqueue._transport.transport import Transport
from phxqueue._workflows import undoer

UNDONE = ["charge", "reserve", "release", "refund"]


@pytest.fixture
def shop():
    return Providers()


def abort(flow):
    return flow.queue.abort(flow.sent.id)


def redrive(flow, **options):
    flow.queue.redrive_dead_letters(ids=[flow.sent.id], **options)
    return flow.settle()


@both_forms
def test_an_order_that_succeeds_undoes_nothing(flow, shop, form):
    assert flow.run(shop.handler(), form)["outcome"] == "acknowledged"
    assert (shop.log, flow.errors) == (["charge", "reserve", "ship"], [])


@both_forms
def test_an_abort_undoes_a_waiting_order_in_reverse_order(flow, shop, form):
    flow.run(shop.handler(waits=True), form)
    abort(flow)
    found = flow.settle()
    assert (found["outcome"], shop.log) == ("aborted", UNDONE)
    [charge], [refund] = shop.contexts["charge"], shop.contexts["refund"]
    assert refund == phxqueue.UndoContext(
        refund.idempotency_key, 1, action_key=charge.idempotency_key, value="charge id", has_value=True
    )
    assert refund.idempotency_key != charge.idempotency_key
    assert pickle.loads(pickle.dumps(refund)) == refund
    flow.close()
    assert (flow.errors, flow.dead_letters) == ([], [])


@both_forms
def test_an_abort_waits_for_the_running_action_and_fires_no_signal(flow, shop, form):
    seen = []

    async def handle(message):
        def charge(context):
            abort(flow)
            until(lambda: message._lease.abort_request)
            seen.append((context.signal.is_set(), aborted.is_set(), message.abort_reason))
            return shop.action("charge")(context)

        aborted = message.aborted
        try:
            await done(message.step.run("charge", in_background(form, charge), undo=shop.undo("refund")))
            await done(message.step.run("mail", shop.action("mail")))
        except BaseException as error:
            seen.append((type(error), list(shop.log)))
            raise

    assert flow.run(handle, form)["outcome"] == "aborted"
    assert seen == [(False, False, None), (phxqueue.Suspended, ["charge", "refund"])]
    assert flow.errors == []


@both_forms
@pytest.mark.parametrize("end", ["return", "ack", "raise", "continue"])
def test_an_abort_that_the_handler_has_missed_still_undoes(flow, shop, form, end):
    aborts = []

    async def handle(message):
        await done(shop.run(message.step, "charge"))
        aborts[:] = aborts or [abort(flow)]
        if end == "ack":
            await done(message.ack())
        if end == "raise":
            raise RuntimeError("a bug")
        if end == "continue":
            await done(message.step.continue_as_new())

    assert flow.run(handle, form, attempts=1)["outcome"] == "aborted"
    assert shop.log == ["charge", "refund"]
    flow.close()
    assert flow.dead_letters == []
    assert flow.errors == [] or end in ("ack", "raise")


@both_forms
def test_an_abort_keeps_the_first_declared_step_from_beginning(flow, shop, form):
    aborts = []

    async def handle(message):
        aborts[:] = aborts or [abort(flow)]
        await done(shop.run(message.step, "charge"))

    assert flow.run(handle, form)["outcome"] == "aborted"
    assert shop.contexts == {}


@both_forms
def test_an_abort_is_too_late_once_a_final_step_has_begun(flow, shop, form):
    shop.hooks["ship"] = lambda _: abort(flow)
    assert flow.run(shop.handler(), form)["outcome"] == "acknowledged"
    assert shop.log == ["charge", "reserve", "ship"]


@both_forms
@pytest.mark.parametrize("options", [{}, {"retry": AT_ONCE}])
def test_a_refusal_undoes_and_a_redrive_charges_under_a_new_key(flow, shop, form, options):
    shop.fail("ship", Refused("no such address"))
    found = flow.run(shop.handler(**options), form)
    assert (found["state"], found["failed_step"], shop.log) == ("dead", "ship", UNDONE)
    assert "no such address" in found["reason"]
    [error] = until(lambda: flow.dead_letters)
    assert isinstance(error, Refused) and flow.errors == [error]
    shop.hooks.clear()
    assert redrive(flow)["outcome"] == "acknowledged"
    assert shop.log == [*UNDONE, "charge", "reserve", "ship"]


@both_forms
def test_a_refusal_after_a_final_step_undoes_nothing(flow, shop, form):
    async def handle(message):
        await shop.handler()(message)
        raise Refused("too late")

    found = flow.run(handle, form)
    assert (found["state"], shop.log) == ("dead", ["charge", "reserve", "ship"])
    assert "too late" in found["reason"]


@both_forms
@pytest.mark.parametrize("options", [{}, {"retry": AT_ONCE}])
def test_used_up_attempts_undo_nothing_until_an_abort(flow, shop, form, options):
    shop.fail("after reserve", TimeoutError("the reply is lost"))
    found = flow.run(shop.handler(**options), form, attempts=2)
    assert (found["state"], shop.log) == ("dead", ["charge", "reserve"])
    abort(flow)
    assert (flow.settle()["outcome"], shop.log) == ("aborted", UNDONE)
    [release] = shop.contexts["release"]
    assert (release.has_value, release.value) == (False, None)


@both_forms
@pytest.mark.parametrize(("error", "log"), [(OSError("down"), ["charge"]), (Refused(), ["charge", "refund"])])
def test_a_recorded_failure_stays_a_refusal_or_used_up_attempts(flow, shop, form, error, log):
    async def handle(message):
        await done(shop.run(message.step, "charge"))
        try:
            await done(message.step.run("check", lambda: fail(error), retry=AT_ONCE))
        except phxqueue.StepFailedError:
            await done(message.step.sleep("later", DAY_MS))
            raise

    flow.run(handle, form)
    assert (flow.skip()["state"], shop.log) == ("dead", log)


MISTAKES = {
    "a value that is no JSON": lambda message: message.step.run("odd", object),
    "such a value with retry": lambda message: message.step.run("odd", object, retry=AT_ONCE),
    "a name that is used twice": lambda message: message.step.run("charge", list),
    "a nack by the handler": lambda message: message.nack("by hand", dead=True),
}


@pytest.mark.parametrize("mistake", MISTAKES)
def test_a_mistake_makes_a_dead_letter_that_only_an_abort_undoes(flow, shop, mistake):
    async def handle(message):
        await shop.run(message.step, "charge")
        await MISTAKES[mistake](message)

    assert (flow.run(handle)["state"], shop.log) == ("dead", ["charge"])
    abort(flow)
    assert (flow.settle()["outcome"], shop.log) == ("aborted", ["charge", "refund"])


@both_forms
def test_an_undo_has_the_retry_of_its_step_and_waits_without_a_worker(flow, shop, form):
    flow.run(shop.handler(waits=True, retry={"backoff_min_ms": DAY_MS}), form)
    shop.fail("refund", OSError("the bank is down"))
    abort(flow)
    assert ("outcome" in flow.settle(), shop.log) == (False, UNDONE[:3])
    shop.hooks.clear()
    assert (flow.skip()["outcome"], shop.log) == ("aborted", UNDONE)
    first, second = shop.contexts["refund"]
    assert (first.attempt, second.attempt, first.idempotency_key) == (1, 2, second.idempotency_key)
    assert (len(shop.contexts["release"]), flow.errors) == (1, [])


@both_forms
@pytest.mark.parametrize("options", [{}, {"retry": AT_ONCE}])
def test_an_undo_that_fails_for_good_makes_a_dead_letter_and_a_redrive_continues(flow, shop, form, options):
    shop.fail("ship", Refused("no such address"))
    shop.fail("refund", OSError("the bank is down"))
    found = flow.run(shop.handler(**options), form, attempts=2)
    assert (found["state"], shop.log, len(shop.contexts["refund"])) == ("dead", UNDONE[:3], 2)
    assert 'the undo of step "charge" has failed: ' in found["reason"]
    assert until(lambda: flow.dead_letters)[0].code == "undo_failed"
    shop.hooks.clear()
    found = redrive(flow)
    assert (found["state"], shop.log) == ("dead", UNDONE)
    assert "no such address" in found["reason"]


@both_forms
def test_an_undo_has_the_time_limit_of_its_step(flow, form):
    def refund(context):
        assert context.signal.wait(TIMEOUT_S)

    async def handle(message):
        # The action never runs under the short limit, which a busy machine could exceed.
        limit_ms = 20 if message.steps else None
        await done(message.step.run("charge", list, undo=in_background(form, refund), timeout_ms=limit_ms))
        await done(message.step.wait_for("packed"))

    flow.run(handle, form, attempts=1)
    abort(flow)
    assert "step_timeout" in flow.settle()["reason"]


@both_forms
def test_an_undo_runs_like_an_action_and_gets_its_value_in_its_schema(flow, form):
    pytest.importorskip("pydantic")
    tenant, seen = contextvars.ContextVar("tenant"), []

    def note(context):
        seen.append((threading.current_thread().name, tenant.get(), getattr(context, "value", None)))

    async def note_later(context):
        note(context)

    async def handle(message):
        tenant.set("acme")
        undo = note_later if form == "asyncio" else note
        await done(message.step.run("book", lambda each: note(each) or date(2027, 1, 4), schema=date, undo=undo))
        await done(message.step.run("mail", list, undo=lambda: seen.append("no argument")))
        raise Refused

    assert flow.run(handle, form)["state"] == "dead"
    thread = seen[0][0]
    assert seen == [(thread, "acme", None), "no argument", (thread, "acme", date(2027, 1, 4))]


@pytest.mark.parametrize(
    ("form", "handler"),
    [
        ("blocking", lambda message: None),
        ("blocking", lambda message: message.step.wait_for("packed")),
        ("asyncio", lambda message: message.step.run("charge", list)),
        ("asyncio", lambda message: message.ack()),
    ],
)
def test_a_handler_that_lacks_an_undo_makes_a_dead_letter(flow, shop, monkeypatch, form, handler):
    monkeypatch.setattr(undoer, "PATIENCE_S", 0.01)
    flow.run(shop.handler(waits=True))
    flow.close()
    abort(flow)
    found = flow.run(handler, form)
    assert found["state"] == "dead"
    assert 'undo_missing: the handler has not declared the undo of step "reserve"' in found["reason"]
    flow.close()
    monkeypatch.undo()
    flow.start(shop.handler(waits=True), form)
    assert (redrive(flow)["outcome"], shop.log) == ("aborted", UNDONE)


def test_a_handler_that_lacks_an_undo_may_leave_the_message_to_another_worker(flow, shop):
    flow.run(shop.handler(waits=True))
    flow.close()
    abort(flow)
    assert flow.run(lambda message: message.postpone(DAY_MS))["state"] != "dead"
    flow.close()
    flow.start(shop.handler(waits=True))
    assert (flow.skip()["outcome"], shop.log) == ("aborted", UNDONE)


@both_forms
@pytest.mark.parametrize("reaction", ["raise", "nack", "refuse"])
def test_a_handler_that_fails_before_it_declares_an_undo_is_retried(flow, shop, monkeypatch, form, reaction):
    monkeypatch.setattr(undoer, "PATIENCE_S", 0.01)
    flow.run(shop.handler(waits=True))
    flow.close()
    abort(flow)
    runs = []

    async def handle(message):
        if not runs:
            runs.append(message)
            if reaction == "nack":
                return await done(message.nack())
            raise (Refused if reaction == "refuse" else ConnectionError)("no order")
        monkeypatch.undo()
        return await shop.handler(waits=True)(message)

    found = flow.run(handle, form)
    assert (found["outcome"], shop.log) == (
        ("dead_lettered", UNDONE[:2]) if reaction == "refuse" else ("aborted", UNDONE)
    )
    assert ["no order" in str(error) for error in flow.errors] == ([] if reaction == "nack" else [True])


def test_a_worker_of_batches_does_not_skip_the_undos(flow, shop):
    flow.run(shop.handler(waits=True))
    flow.close()
    abort(flow)
    flow.queue.work_batch(list, on_error=lambda *_: None)
    assert "undo_missing" in flow.settle()["reason"]


def test_an_undo_runs_while_another_workflow_of_its_worker_waits_for_room(flow, shop, monkeypatch, caplog):
    request = Transport.request

    async def refusing(self, method, path, *args, **options):
        if "the large value" in str((args, options)) and shop.log != UNDONE:
            raise phxqueue.PhxQueueError("store_full", "the disk is full", retryable=True)
        return await request(self, method, path, *args, **options)

    async def handle(message):
        if message.body == "other":
            return await message.step.run("large", lambda: "the large value")
        return await shop.handler(waits=True)(message)

    monkeypatch.setattr(Transport, "request", refusing)
    flow.run(handle)
    flow.queue.send("other")
    until(lambda: "until there is room" in caplog.text)
    abort(flow)
    until(lambda: shop.log == UNDONE)
    assert flow.settle()["outcome"] == "aborted"


@both_forms
def test_a_worker_that_closes_finishes_its_undo_and_leaves_the_next(flow, shop, form):
    gate, messages = Gate(), []

    async def handle(message):
        messages.append(message)
        await done(shop.run(message.step, "charge"))
        await done(message.step.run("reserve", list, undo=in_background(form, gate)))
        raise Refused("out of stock")

    close = flow.start(handle, form)
    gate.until_reached()
    closing = threading.Thread(target=close, args=(TIMEOUT_S * 1000,))
    closing.start()
    until(lambda: messages[0]._lease.is_winding_down)
    gate.open()
    closing.join()
    assert shop.log == ["charge"]
    found = flow.run(handle, form)
    assert (found["state"], shop.log) == ("dead", ["charge", "refund"])
    assert "out of stock" in found["reason"]


@both_forms
def test_an_undo_whose_lease_is_lost_is_told_to_stop_and_runs_again(flow, shop, form):
    keys, reasons = [], []

    async def handle(message):
        def refund(context):
            keys.append(context.idempotency_key)
            if len(keys) == 1:
                release = {"receipts": [message._lease.json["receipt"]]}
                flow.client.request("POST", f"/v1/queues/{flow.queue.name}/release", release)
                # Only an extension tells the worker.
                with pytest.raises(phxqueue.PhxQueueError):
                    message._session.call(lambda: message._lease.extend(1)).result()
                assert context.signal.wait(TIMEOUT_S)
                reasons.append(context.abort_reason.code)

        await done(message.step.run("charge", list, undo=in_background(form, refund)))
        raise Refused("out of stock")

    found = flow.run(handle, form)
    assert (found["state"], keys, until(lambda: reasons)) == ("dead", keys[:1] * 2, ["lease_lost"])
    assert entries(found).count("run phxqueue:undo:charge") == 1


@both_forms
def test_a_refusal_is_undone_although_its_worker_has_given_up_a_lease_that_is_still_valid(flow, shop, form):
    leases = []

    async def handle(message):
        await done(shop.run(message.step, "charge"))
        leases.append(message._lease)
        if len(leases) == 1:
            # The worker's timer does this if the replies to its extensions are late.
            message._session.io.post(message._lease._expire)
            until(lambda: message._lease.abort_reason)
        raise Refused("out of stock")

    found = flow.run(handle, form)
    assert (found["state"], shop.log) == ("dead", ["charge", "refund"])
    assert "out of stock" in found["reason"]


async def _async_undo():
    pass


INVALID = {
    "both undo and final": lambda step: step.run("a", list, undo=list, final=True),
    "must be a function": lambda step: step.run("a", list, undo="refund"),
    r"takes (context)": lambda step: step.run("a", list, undo=lambda one, two: None),
    "would never run": lambda step: step.run("a", list, undo=_async_undo),
    'inside step "outer"': lambda step: step.run("outer", lambda: step.run("a", list, final=True)),
    "may have 242 bytes": lambda step: step.invoke("a" * 243, "flows", None, undo=list),
    "inside an undo": lambda step: step.run("a", lambda: fail(Refused()), undo=lambda: step.run("b", list)),
}


@pytest.mark.parametrize("problem", INVALID)
def test_an_invalid_declaration_makes_a_dead_letter_at_once(flow, problem):
    found = flow.run(lambda message: INVALID[problem](message.step), "blocking")
    assert (found["state"], found["attempts"]) == ("dead", 1)
    assert problem in found["reason"]


def test_a_declared_step_needs_a_worker_of_single_messages(flow):
    flow.sent = flow.queue.send("order")
    [message] = flow.queue.receive()
    with pytest.raises(phxqueue.PhxQueueError, match="on a message from receive"):
        message.step.run("a", list, undo=list)
    message.release()
    flow.queue.work_batch(lambda batch: batch[0].step.run("a", list, undo=list), on_error=lambda *_: None)
    assert "in work_batch" in flow.settle()["reason"]
