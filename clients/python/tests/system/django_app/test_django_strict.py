"""The key STRICT of the setting PHXQUEUE."""

import sys
import uuid

import pytest
from django.core import checks
from django.db import transaction
from project import jobs, tasks

import phxqueue
import phxqueue.postgres
from phxqueue.django import _worker, get_async_client, get_client, send, signal
from phxqueue.django.testing import run_handler, sent_messages, sent_signals

EQUAL_KEYS = {1: "a", "1": "b"}
CALLS = {
    "send": lambda _: send("notes", EQUAL_KEYS),
    "signal": lambda _: signal("notes", "paid", EQUAL_KEYS, dedup_id="a"),
    "enqueue": lambda _: tasks.echo.enqueue(EQUAL_KEYS),
    "run_handler": lambda _: run_handler(jobs.count, EQUAL_KEYS),
    "follow-up": lambda _: run_handler(lambda message: message.send_on_ack("notes", EQUAL_KEYS), None),
    "postgres.send": lambda tx: phxqueue.postgres.send(tx, get_client().queue("notes"), EQUAL_KEYS),
    "postgres.signal": lambda tx: phxqueue.postgres.signal(
        tx, get_client().queue("notes"), "a", EQUAL_KEYS, dedup_id="a"
    ),
}


@pytest.mark.parametrize("call", CALLS.values(), ids=CALLS)
def test_only_a_strict_project_refuses_a_changed_value(admin, configure, call):
    configure(STRICT=True)
    for _ in range(2):
        with pytest.raises(phxqueue.PhxQueueError, match="invalid_argument: a dictionary would lose an entry"):
            call(admin)
    assert sent_messages() + sent_signals() == []
    configure()
    call(admin)


@pytest.mark.parametrize(
    ("keys", "expected"),
    [
        ({"STRICT": True}, [("phxqueue.E004", True)]),
        ({"STRICT": True, "OUTBOX": False}, []),
        ({}, [("phxqueue.W001", False)]),
    ],
)
def test_a_strict_project_must_accept_the_lack_of_an_outbox(configure, keys, expected):
    configure(DATABASE="lite", **keys)
    assert [(each.id, each.is_serious()) for each in checks.run_checks(tags=["phxqueue"])] == expected


def test_a_strict_send_needs_an_outbox_or_consent_even_without_the_checks(configure):
    configure(DATABASE="lite", STRICT=True)
    with transaction.atomic("lite"):
        with pytest.raises(phxqueue.PhxQueueError, match=r"invalid_argument: .*set PHXQUEUE\['OUTBOX'\] to False"):
            send("notes", 1)
        configure(DATABASE="lite", STRICT=True, OUTBOX=False)
        send("notes", 2)
        assert [each.data for each in sent_messages()] == [b"2"]
        transaction.set_rollback(True, "lite")


def test_a_task_whose_result_is_refused_fails_and_reports_its_end(configure):
    configure(STRICT=True, OUTBOX=False)
    tasks.produce.enqueue("keys")
    [registration] = tasks.produce.get_backend().make_handlers()._registered[:1]
    [message] = get_client().queue(registration.name).receive(wait_ms=10_000)
    statuses = []

    def note(task_result, **_):
        statuses.append(task_result.status)

    tasks.signals.task_finished.connect(note)
    try:
        with pytest.raises(phxqueue.PhxQueueError, match="would lose an entry"):
            registration.handler(message)
    finally:
        tasks.signals.task_finished.disconnect(note)
    assert statuses == ["FAILED"]


def test_a_strict_worker_gives_only_its_new_queues_stable_keys(configure, queue):
    name = f"q-{uuid.uuid4()}"
    configure(STRICT=True, QUEUES={name: {}, queue.name: {"max_attempts": 9}})
    _worker.create_queues(get_client())
    names = (name, f"{configure.prefix}default", queue.name)
    assert [get_client().queue(each).info()["stable_keys"] for each in names] == [True, True, False]


def test_the_flag_of_a_pool_makes_both_clients_strict(configure, monkeypatch):
    monkeypatch.setitem(sys._xoptions, "phxqueue_strict", "true")
    configure()
    assert (get_client()._is_strict, get_async_client()._is_strict) == (True, True)


def test_a_strict_pool_does_not_continue_without_django(monkeypatch):
    monkeypatch.setitem(sys._xoptions, "phxqueue_strict", "true")
    monkeypatch.setattr(_worker, "set_up_if_needed", lambda: 1 / 0)
    with pytest.raises(phxqueue.PhxQueueError, match=r"cannot set Django up \(ZeroDivisionError"):
        _worker.setup_after_import(may_fail=True)
