"""A caught failure looks the same in every run, or the run is stopped."""

import asyncio
import dataclasses
import math
import types

import pytest
from flows import DAY_MS, both_forms, done, entries, fail

from phxqueue import NonRetryableError
from phxqueue._workflows import scheduler as _step_scheduler
from phxqueue._workflows.errors import from_record, to_record


class HttpError(Exception):
    def __init__(self, **fields):
        vars(self).update(fields)


class Sealed(NonRetryableError):
    def __init_subclass__(cls):
        raise TypeError("no subclasses")


def test_a_record_keeps_primitive_attributes_and_the_numbers_and_booleans_one_level_down():
    fields = {"status": 402, "reason": "funds", "is_soft": False, "hint": None, "owed": 2**70, "wait": math.inf}
    body = {"retry": True, "token": "secret", "deep": {"secret": 1}}
    record = to_record(HttpError(page="x" * 4_050, body=body, list=["secret"], **fields))
    copy = from_record("step", record)
    assert {name: getattr(copy, name) for name in fields} == fields
    assert copy.body == {"retry": True}
    assert "secret" not in str(record)
    assert not hasattr(copy, "page")


def test_a_record_keeps_slots_and_the_fields_of_a_frozen_dataclass():
    @dataclasses.dataclass(frozen=True)
    class Frozen(Exception):
        status: int

    assert from_record("step", to_record(OSError(28, "full"))).errno == 28
    assert from_record("step", to_record(Frozen(404))).status == 404


@both_forms
@pytest.mark.parametrize("retry", [None, {"max_attempts": 1}])
def test_every_run_takes_the_same_branch_and_a_deployment_may_add_a_step_to_it(flow, form, retry):
    added, error = [], HttpError(response=types.SimpleNamespace(status_code=404))

    async def handler(message):
        try:
            await done(message.step.run("look-up", lambda: fail(error), retry=retry))
        except HttpError as caught:
            for name in ["invite" if caught.response.status_code == 404 else "block", *added]:
                await done(message.step.run(name, int))
        await done(message.step.sleep("nap", DAY_MS))

    flow.run(handler, form, attempts=1)
    added.append("audit")
    assert entries(flow.skip()) == ["failure look-up", "run invite", "run audit", "sleep nap"]


@both_forms
def test_another_branch_after_a_lost_class_makes_a_dead_letter_until_a_redrive(flow, form, monkeypatch):
    monkeypatch.setattr(_step_scheduler, "PATIENCE_S", 0.01)
    effects = []

    async def handler(message):
        try:
            await done(message.step.run("charge", lambda: fail(Sealed())))
        except Sealed:
            await done(message.step.sleep("new-card", DAY_MS))
        except NonRetryableError:
            await done(message.step.run("cancel", lambda: effects.append("cancel")))

    flow.run(handler, form)
    found = flow.skip()
    assert (found["state"], found["attempts"], effects) == ("dead", 1, [])
    assert 'called "new-card", but this one would start "cancel": branch on' in found["reason"]
    flow.queue.redrive_dead_letters(all=True)
    assert (flow.settle()["outcome"], effects) == ("acknowledged", ["cancel"])
    flow.close()
    assert [error.code for error in flow.dead_letters] == ["workflow_diverged"]


def test_a_task_that_reaches_its_step_before_a_slow_except_clause_does_is_no_divergence(flow):
    runs = []

    async def handler(message):
        runs.append(message)
        try:
            await message.step.run("charge", lambda: fail(Sealed()))
        except NonRetryableError:
            others = [asyncio.create_task(message.step.run("audit", int))] if len(runs) > 1 else []
            await asyncio.sleep(0.02)
            await asyncio.gather(message.step.run("undo", int), *others)
        await message.step.sleep("nap", DAY_MS)

    flow.run(handler)
    assert entries(flow.skip()) == ["failure charge", "run undo", "run audit", "sleep nap"]


def test_a_clause_that_only_logs_a_value_which_the_record_lacks_continues(flow):
    error, logged = ValueError(), []
    error.response = types.SimpleNamespace(status=402, text="funds")

    def handler(message):
        try:
            message.step.run("charge", lambda: fail(error))
        except ValueError as caught:
            logged.append(getattr(caught.response, "text", None))
            message.step.run("invite", int)
        message.step.sleep("nap", DAY_MS)
        message.step.run("audit", int)

    flow.run(handler, "blocking", attempts=1)
    assert (flow.skip()["outcome"], logged) == ("acknowledged", ["funds", None])


class Declined(NonRetryableError):
    reasons = ()


def declined():
    error = Declined(402, "funds")
    error.body, error.reasons, error.__cause__ = {"status": 402, "code": "funds"}, ["funds"], HttpError()
    return error


OMITTED = {
    "body.code": lambda error: error.body.get("code") == "funds",
    "reasons": lambda error: "funds" in error.reasons,
    "args": lambda error: error.args[0] == 402,
    "__cause__": lambda error: isinstance(error.__cause__, HttpError),
}


@both_forms
@pytest.mark.parametrize(
    ("field", "other"), [*((field, "cancel") for field in OMITTED), ("reasons", "return"), ("reasons", "continue")]
)
def test_a_branch_on_a_value_which_the_record_lacks_makes_a_dead_letter(flow, form, field, other, monkeypatch):
    monkeypatch.setattr(_step_scheduler, "SKIPPED_STEP_WAIT_S", 0.01)
    effects = []

    async def handler(message):
        try:
            await done(message.step.run("charge", lambda: fail(declined())))
        except Declined as error:
            await done(message.step.run("log", int))
            if OMITTED[field](error):
                await done(message.step.sleep("new-card", DAY_MS))
            elif other == "cancel":
                await done(message.step.run("cancel", lambda: effects.append("cancel")))
            elif other == "continue":
                await done(message.step.continue_as_new(None))

    flow.run(handler, form)
    found = flow.skip()
    assert (found["state"], found["attempts"], effects) == ("dead", 1, [])
    assert f'has read "{field}" of the error of step "charge"' in found["reason"]
    assert 'has not called step "new-card"' in found["reason"]
