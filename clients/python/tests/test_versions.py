"""The option `version`, and the check for steps that have changed without one."""

import asyncio
from concurrent.futures import ThreadPoolExecutor

import pytest
from flows import DAY_MS, both_forms, done, fail
from support import status, until

import phxqueue
from phxqueue._workflows import scheduler
from phxqueue._working import journal_gate


@pytest.fixture
def impatient(monkeypatch):
    monkeypatch.setattr(scheduler, "SKIPPED_STEP_WAIT_S", 0.01)


def with_steps(log, *names):
    """A handler that runs these steps, and sleeps at the name `sleep`."""

    async def handle(message):
        try:
            for name in names:
                step = message.step
                await done(
                    step.sleep(name, DAY_MS) if name == "sleep" else step.run(name, lambda n=name: log.append(n))
                )
        except Exception:
            log.append("caught")
            raise

    return handle


@both_forms
@pytest.mark.parametrize("first", [None, 1])
def test_a_workflow_keeps_its_version_until_it_continues_as_new(flow, form, first):
    versions = []

    async def handle(message):
        versions.append(message.step.version)
        await done(message.step.sleep("sleep", DAY_MS))
        if message.step.carried is None:
            await done(message.step.continue_as_new("again"))

    flow.run(handle, form, version=first)
    flow.close()
    flow.start(handle, form, version=2)
    flow.skip()
    assert versions == [first or 0, first or 0, 2]


@pytest.mark.parametrize("options", [{}, {"undo": list}])
def test_the_version_is_stored_before_the_first_action(flow, options):
    def give_up(message):
        message.step.run("charge", lambda: message.postpone(DAY_MS), **options)

    flow.run(give_up, "blocking", version=1)
    flow.close()
    flow.start(lambda message: message.step.version, "blocking", version=2)
    flow.skip()
    assert flow.queue.result(flow.sent.id) == 1


def test_a_worker_postpones_a_later_version_before_it_decodes_the_body(flow, monkeypatch, caplog):
    monkeypatch.setattr(journal_gate, "_POSTPONE_MS", DAY_MS)
    log = []
    flow.run(with_steps(log, "sleep", "ship"), version=2)
    flow.close()
    codec = phxqueue.Codec(bytes, lambda _: fail(ValueError("a new format")))
    old = flow.client.queue(flow.queue.name, codec=codec).work(log.append, version=1)
    for _ in range(2):
        assert flow.skip()["state"] != "dead"
    old.close()
    assert (log, caplog.text.count("a later version")) == ([], 1)
    flow.start(with_steps(log, "sleep", "ship"), version=2)
    assert (flow.skip()["outcome"], log) == ("acknowledged", ["ship"])


@pytest.mark.parametrize("version", [-1, 1.5, "next", True])
def test_a_version_must_be_a_natural_number(version):
    with pytest.raises(phxqueue.PhxQueueError, match="version"):
        phxqueue.Handlers().on("orders", version=version)(print)


@both_forms
@pytest.mark.parametrize("changed", [("pay", "sleep"), ("check", "charge", "sleep")])
def test_a_worker_starts_no_action_before_a_step_of_an_earlier_run(flow, impatient, form, changed):
    log = []
    flow.run(with_steps(log, "charge", "sleep"), form, attempts=1)
    flow.close()
    flow.start(with_steps(log, *changed), form)
    assert (flow.skip()["state"], log) == ("dead", ["charge"])
    [error] = until(lambda: flow.dead_letters)
    assert error.code == "steps_changed"
    assert all(text in error.detail for text in (f'"{changed[0]}"', '"charge"', "step.version"))


def test_a_step_that_has_only_begun_counts_too(flow, impatient):
    log = []
    failing = {"retry": {"backoff_min_ms": DAY_MS}, "undo": list}

    async def handle(message):
        await message.step.run("check", list)
        await message.step.run("charge", lambda: fail(TimeoutError()), **failing)

    flow.run(handle, attempts=1)
    flow.close()
    flow.start(with_steps(log, "check", "pay"))
    assert ("steps_changed" in flow.skip()["reason"], log) == (True, [])


@both_forms
def test_a_worker_notices_the_rename_of_a_step_that_has_got_its_key(flow, impatient, form):
    log = []

    async def handle(message):
        await done(message.step.run("charge", lambda _: message.postpone(DAY_MS)))

    flow.run(handle, form, attempts=1)
    flow.close()
    flow.start(with_steps(log, "pay"), form)
    assert ("steps_changed" in flow.skip()["reason"], log) == (True, [])


@pytest.mark.parametrize(("version", "ran"), [(1, []), (2, ["pay"])])
def test_only_a_higher_version_may_rename_a_failed_step(flow, impatient, version, ran):
    log = []
    flow.run(
        lambda message: message.step.run("charge", lambda: fail(TimeoutError())), "blocking", attempts=1, version=1
    )
    flow.close()
    flow.queue.redrive_dead_letters(ids=[flow.sent.id])
    assert (flow.run(with_steps(log, "pay"), version=version)["outcome"], log) == (
        "acknowledged" if ran else "dead_lettered",
        ran,
    )


def test_a_concurrent_step_counts_before_an_open_wait(flow, impatient):
    log, names = [], ["charge"]

    async def handle(message):
        await asyncio.gather(*(message.step.run(name, lambda n=name: log.append(n)) for name in [*names, "stock"]))
        await message.step.sleep("sleep", DAY_MS)

    flow.run(handle, attempts=1)
    names[0] = "pay"
    assert ("steps_changed" in flow.skip()["reason"], sorted(log)) == (True, ["charge", "stock"])


def test_a_handler_that_reaches_its_open_wait_may_leave_out_concurrent_steps(flow, impatient):
    log, names = [], ["a", "b"]

    async def handle(message):
        await asyncio.gather(*(message.step.run(name, list) for name in names))
        await with_steps(log, "sleep", "ship")(message)

    flow.run(handle, attempts=1)
    names.clear()
    assert (flow.skip()["outcome"], log) == ("acknowledged", ["ship"])


def test_a_handler_that_returns_before_concurrent_steps_with_pending_undos_is_not_acknowledged(flow):
    is_cancelled = []

    async def handle(message):
        if not is_cancelled:
            await asyncio.gather(message.step.run("charge", list, undo=list), message.step.run("stock", list))
            await message.step.sleep("sleep", DAY_MS)

    flow.run(handle)
    is_cancelled.append(True)
    assert 'returned without calling step "charge"' in flow.skip()["reason"]


def test_a_step_that_ran_alone_counts_after_concurrent_ones(flow, impatient):
    log = []

    async def handle(message, name):
        await asyncio.gather(message.step.run("price", list), message.step.run("stock", list))
        await with_steps(log, name, "sleep")(message)

    flow.run(lambda message: handle(message, "charge"), attempts=1)
    flow.close()
    flow.start(lambda message: handle(message, "pay"), version=1)
    assert ("steps_changed" in flow.skip()["reason"], log) == (True, ["charge"])


def test_a_renamed_invoke_sends_no_second_child(flow, impatient):
    shipments = flow.client.create_queue(f"{flow.queue.name}-shipments")
    flow.start(lambda message: message.step.invoke("ship", shipments.name, 1), "blocking", attempts=1)
    until(lambda: status(flow.queue, flow.sent).get("waiting_step"))
    flow.close()
    flow.start(lambda message: message.step.invoke("send", shipments.name, 1), "blocking", version=1)
    flow.queue.signal(flow.sent.id, "wake")
    assert until(lambda: flow.dead_letters)[0].code == "steps_changed"


def test_steps_that_were_running_together_may_start_again_one_at_a_time(flow, impatient):
    log = []

    async def handle(message):
        steps = [message.step.run(name, lambda _: fail(TimeoutError())) for name in ("a", "b")]
        await asyncio.gather(*steps, return_exceptions=True)
        await message.postpone(DAY_MS)

    flow.run(handle)
    flow.close()
    flow.start(with_steps(log, "a", "b"))
    assert (flow.skip()["outcome"], log) == ("acknowledged", ["a", "b"])


@both_forms
def test_a_handler_that_returns_before_a_step_with_a_pending_undo_is_not_acknowledged(flow, form):
    is_cancelled = []

    async def handle(message):
        if not is_cancelled:
            await done(message.step.run("charge", list, undo=list))
            await done(message.step.sleep("sleep", DAY_MS))

    flow.run(handle, form)
    is_cancelled.append(True)
    assert 'returned without calling step "charge"' in flow.skip()["reason"]


def test_an_action_waits_for_a_branch_that_calls_its_recorded_step_later(flow):
    log = []

    async def handle(message):
        await asyncio.sleep(0.05)
        await with_steps(log, "charge", "sleep")(message)

    flow.run(handle)
    flow.close()
    flow.start(lambda message: asyncio.gather(handle(message), message.step.run("mail", lambda: log.append("mail"))))
    assert (flow.skip()["outcome"], log, flow.errors) == ("acknowledged", ["charge", "mail"], [])


def test_an_unchanged_handler_continues_although_a_slow_branch_calls_its_failed_step_late(flow):
    log = []

    async def charge(message):
        await asyncio.sleep(1.5)
        await with_steps(log, "charge")(message)

    async def handle(message):
        if message.attempt == 1:
            await message.step.run("charge", lambda: fail(TimeoutError()))
        await asyncio.gather(message.step.run("mail", list), charge(message))

    assert (flow.run(handle, attempts=4)["outcome"], log) == ("acknowledged", ["charge"])


@pytest.mark.parametrize("is_in_thread", [False, True])
def test_the_steps_inside_a_recorded_step_need_no_call(flow, impatient, is_in_thread):
    def handle(message):
        def inner():
            return message.step.run("inner", list)

        with ThreadPoolExecutor(1) as pool:
            message.step.run("outer", (lambda: pool.submit(inner).result()) if is_in_thread else inner)
        message.step.sleep("sleep", DAY_MS)
        message.step.run("ship", list)

    flow.run(handle, "blocking")
    assert (flow.skip().get("outcome"), flow.errors) == ("acknowledged", [])
