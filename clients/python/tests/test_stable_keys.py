"""The keys of messages and steps, and the settings `stable_keys` and `protected`."""

import json

import pytest
from flows import both_forms, done
from support import ROOT, reply_with, run_async, status

from phxqueue import PhxQueueError, _identity

VECTORS = json.loads((ROOT / "test/fixtures/idempotency_keys.json").read_text("utf-8"))
LONG_AGO = "2000-01-01T00:00:00Z"
UNKNOWN_FIELD = {"code": "invalid_argument", "field": "stable_keys", "detail": "is not a known field"}


def delivery_of(vector, **fields):
    return {name: vector[name] for name in ("id", "work_id") if name in vector} | fields


def test_the_keys_equal_those_of_the_other_clients():
    for each in VECTORS["messages"]:
        delivery = delivery_of(each, steps=[{"kind": "start", "continuations": each["continuations"]}])
        assert _identity.message_key(delivery, each["group"]) == each["key"]
    for each in VECTORS["steps"]:
        assert _identity.step_key(delivery_of(each), each["group"], each["step"], each["version"]) == each["key"]
    for each in VECTORS["inbox_ids"]:
        assert _identity.step_inbox_id({"work_id": "work", "inbox_id": each["inbox_id"]}) == each["in_step"]


@both_forms
def test_continue_as_new_renews_the_key_also_for_a_server_that_sends_none(flow, form):
    keys = []

    async def handle(message):
        keys.append((message._lease.json.pop("idempotency_key"), message.idempotency_key))
        if len(keys) == 1:
            await done(message.step.continue_as_new())

    flow.queue.update(stable_keys=True)
    assert flow.run(handle, form)["outcome"] == "acknowledged"
    assert [given == computed for given, computed in keys] == [True, True]
    assert keys[0] != keys[1]


@both_forms
def test_a_replay_keeps_the_keys_of_a_child_and_of_its_steps(flow, form):
    children, seen = flow.client.create_queue("children", stable_keys=True), []
    flow.queue.update(stable_keys=True)

    def ship(child):
        seen.append((child.id, child.idempotency_key, child.step.run("ship", lambda context: context.idempotency_key)))

    async def order(message):
        await done(message.step.invoke("child", "children", "parcel"))

    children.work(ship)
    flow.run(order, form)
    flow.queue.group().replay(since=LONG_AGO)
    flow.settle()
    assert [len(set(column)) for column in zip(*seen, strict=True)] == [2, 1, 1]


def test_only_a_queue_that_asks_for_it_gets_the_declaration(url, queue, intercept):
    bodies = intercept("/receive", lambda *_: None)
    assert queue.receive() == []
    assert queue.update(stable_keys="true")["stable_keys"] is True
    queue.send_batch({"body": body} for body in "abc")
    assert [message.body for _ in range(2) for message in queue.receive(wait_ms=60_000)] == ["a", "b"]
    assert [body.get("stable_keys") for body in bodies] == [None, None, True, True]
    assert [message.body for message in run_async(url, queue, lambda queue: queue.receive(wait_ms=60_000))] == ["c"]


def test_an_older_node_that_takes_the_place_of_a_newer_one_gets_no_declaration(client, queue, intercept):
    queue.update(stable_keys=True)
    queue.receive()
    queue.delete()
    client.create_queue(queue.name).send("a")
    refusal = reply_with(400, json={**UNKNOWN_FIELD, "retryable": False})
    intercept("/receive", lambda body, _: "stable_keys" in body and refusal)
    assert [message.body for message in queue.receive(wait_ms=60_000)] == ["a"]


def test_a_receive_that_is_refused_in_both_forms_fails(queue, intercept):
    bodies = intercept("/receive", lambda *_: reply_with(400, json={**UNKNOWN_FIELD, "retryable": False}))
    with pytest.raises(PhxQueueError, match="is not a known field"):
        queue.receive()
    assert len(bodies) == 2


def test_the_declaration_after_a_lost_reply_is_a_repetition(queue, intercept):
    queue.update(stable_keys=True)
    bodies = intercept("/receive", lambda _, number: number == 1 and reply_with(502))
    queue.receive()
    assert [(body["repeated"], body.get("stable_keys")) for body in bodies] == [
        (False, None),
        (True, None),
        (True, True),
    ]
    assert len({body["request_id"] for body in bodies}) == 1


def test_a_protected_queue_refuses_its_deletion_until_the_setting_is_off(queue):
    queue.update(protected=True)
    sent = queue.send(1)
    for call in (queue.delete, queue.group().delete, queue.group().purge):
        with pytest.raises(PhxQueueError) as raised:
            call()
        assert raised.value.code == "queue_protected"
    assert status(queue, sent)["state"] == "ready"
    queue.update(protected="false")
    queue.delete()
