"""A value that would arrive changed: a strict client refuses it, and a lenient one beside it logs a warning."""

import dataclasses
import math
import uuid
from typing import Any

import pytest
from pydantic import AliasPath, BaseModel, Field, SecretStr, field_serializer
from support import status, stored, until_state

import phxqueue
from phxqueue._errors import warn_once
from phxqueue._limits import SIGNAL_VALUE_BYTES_MAX

ID = uuid.uuid4()


class Login(BaseModel):
    password: SecretStr


class Reading(BaseModel):
    values: dict[str, Any]


class Cleaned(BaseModel):
    value: float
    limit: float = Field(math.inf, exclude=True)

    @field_serializer("value")
    def drop_nan(self, value):
        return None if math.isnan(value) else value


class Indexed(BaseModel):
    first: int = Field(0, validation_alias=AliasPath("numbers", 0))


class Stamped(BaseModel):
    token: SecretStr = Field(default_factory=lambda: SecretStr(uuid.uuid4().hex))


class Note(BaseModel):
    text: str
    author: str | None = None


@dataclasses.dataclass
class Unannotated:
    def __init__(self):
        self.cents = 5


CHANGED = {
    "secret": (Login(password="x"), None, "writes a secret as asterisks"),
    "NaN": (Reading(values={"a": [math.nan]}), None, "would arrive as None"),
    "Infinity with a schema": (Reading(values={"a": math.inf}), Reading, "would arrive as None"),
    "equal keys": ({"counts": {1: "a", "1": "b"}}, None, "would lose an entry"),
    "equal converted keys": ({ID: "a", str(ID): "b"}, None, "would lose an entry"),
    "no fields": ([Unannotated()], None, "would arrive empty"),
    "alias with an index": (Indexed(numbers=[3]), Indexed, "is not read back"),
    "default": ({}, Stamped, "cannot be stored"),
}
EQUAL_KEYS = {1: "a", "1": "b"}


@pytest.fixture(autouse=True)
def _forget_warnings():
    warn_once.cache_clear()


def refusal_of(call, *args, **options):
    with pytest.raises(phxqueue.PhxQueueError) as caught:
        call(*args, **options)
    assert (type(caught.value), caught.value.code) == (phxqueue.PhxQueueError, "invalid_argument")
    return caught.value.detail


@pytest.mark.parametrize(("body", "schema", "text"), CHANGED.values(), ids=CHANGED)
def test_a_changed_body_is_refused_each_time_or_else_logged_once(
    client, strict_client, queue, caplog, body, schema, text
):
    strict, lenient = (each.queue(queue.name, schema=schema) for each in (strict_client, client))
    for sent_count in range(2):
        assert text in refusal_of(strict.send, body)
        assert (len(stored(client, queue)), caplog.text.count(text)) == (sent_count, sent_count)
        lenient.send(body)
    assert caplog.text.count(text) == 1


@pytest.mark.parametrize(
    "body",
    [
        (1, (2, 3)),
        {1: "a", 2: {1: "b"}, None: "c", ID: "d"},
        {"id": 2**63 - 1, "text": '"1":1,"1":2'},
        Cleaned(value=math.nan),
        Reading(values={"a": None, "b": 1.5}),
        dataclasses.make_dataclass("Empty", [])(),
    ],
)
def test_an_ordinary_conversion_is_no_mistake(strict_client, queue, body):
    strict_client.queue(queue.name).send(body)
    assert len(stored(strict_client, queue)) == 1


def test_a_shared_codec_that_calls_the_json_codec_follows_each_client(client, strict_client, queue):
    codec = phxqueue.Codec(lambda body: phxqueue.JSON.encode(body)[::-1], lambda data: data)
    assert "would lose an entry" in refusal_of(strict_client.queue(queue.name, codec=codec).send, EQUAL_KEYS)
    client.queue(queue.name, codec=codec).send(EQUAL_KEYS)
    assert len(stored(client, queue)) == 1


CALLS = {
    "send with headers": lambda queue, _: queue.send(EQUAL_KEYS, headers={"a": "b"}),
    "send_batch": lambda queue, _: queue.send_batch([{"body": 1}, {"body": EQUAL_KEYS}]),
    "send of a kind": lambda queue, _: queue.kind("kind").send(EQUAL_KEYS),
    "schedule": lambda queue, _: queue.schedule("daily", EQUAL_KEYS, every_ms=86_400_000),
    "signal": lambda queue, message: queue.signal(message.id, "paid", EQUAL_KEYS),
    "send_on_ack": lambda queue, message: message.send_on_ack(queue.name, EQUAL_KEYS),
    "progress": lambda _, message: message.progress(EQUAL_KEYS),
    "spawn": lambda queue, message: message.step.spawn("children", queue, [{"body": EQUAL_KEYS}]),
    "invoke": lambda queue, message: message.step.invoke("child", queue, EQUAL_KEYS),
    "continue_as_new": lambda _, message: message.step.continue_as_new(EQUAL_KEYS),
}


@pytest.mark.parametrize("call", CALLS.values(), ids=CALLS)
def test_each_call_refuses_a_changed_value_and_stores_nothing(strict_client, queue, call):
    queue = strict_client.queue(queue.name)
    sent = queue.send("order")
    [message] = queue.receive(wait_ms=10_000)
    assert "would lose an entry" in refusal_of(call, queue, message)
    assert not {"progress", "signals", "steps"} & {name for name, value in status(queue, sent).items() if value}
    # An invalid call of a step also prevents the ack.
    (message.ack if message._workflow is None else message.release)()
    assert (queue.info()["sent"], queue.schedules()) == (1, [])


def test_a_value_without_room_for_its_unset_fields_is_refused_or_else_logged(client, strict_client, queue, caplog):
    note, sent = Note(text="x" * (SIGNAL_VALUE_BYTES_MAX - len('{"text":"","author":null}'))), queue.send("order")
    assert "would arrive as set" in refusal_of(strict_client.queue(queue.name).signal, sent.id, "note", note)
    assert not queue.signal(sent.id, "note", note)["duplicate"]
    assert "will arrive as set" in caplog.text


@pytest.mark.parametrize(
    ("result", "text"),
    [(EQUAL_KEYS, "would lose an entry"), ({1}, "cannot be encoded"), ("x" * 70_000, "exceeds")],
    ids=["changed", "not JSON", "too large"],
)
def test_a_result_that_cannot_be_stored_makes_a_dead_letter_at_once(strict_client, queue, result, text):
    strict, sent = strict_client.queue(queue.name), queue.send("order")
    [message] = strict.receive(wait_ms=10_000)
    assert text in refusal_of(message.ack, result)
    message.release()
    worker = strict.work(lambda _: result, on_error=lambda *_: None)
    found = until_state(queue, sent, "dead")
    worker.close()
    assert (found["attempts"], text in found["errors"][-1]["reason"]) == (1, True)
    sent = queue.send("order")
    queue.receive(wait_ms=10_000)[0].ack(result)
    assert status(queue, sent)["outcome"] == "acknowledged"
