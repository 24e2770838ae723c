"""Bodies, results, signals, progress reports and the values of steps accept the same types."""

import dataclasses
import enum
import json
import pickle
import uuid
from datetime import date, datetime, timezone
from decimal import Decimal
from typing import Any

import pydantic
import pytest
from support import TIMEOUT_MS, run_async, status, stored, until

import phxqueue
from phxqueue import PhxQueueError


class Order(pydantic.BaseModel):
    order_id: uuid.UUID = pydantic.Field(alias="orderId")


@dataclasses.dataclass
class Receipt:
    order: Order
    amount: Decimal
    paid_at: datetime
    due: date
    currency: enum.Enum
    cents_by_item: dict


ID = "0b7f2c1e-6f0a-4c39-9d55-1f6f1a3d2b10"
RECEIPT = Receipt(
    Order(orderId=ID),
    Decimal("3.50"),
    datetime(2030, 1, 2, tzinfo=timezone.utc),
    date(2030, 2, 1),
    enum.Enum("Currency", {"EUR": "eur"}).EUR,
    {uuid.UUID(ID): 350},
)
AS_JSON = {
    "order": {"orderId": ID},
    "amount": "3.50",
    "paid_at": "2030-01-02T00:00:00Z",
    "due": "2030-02-01",
    "currency": "eur",
    "cents_by_item": {ID: 350},
}


def test_every_kind_of_value_has_the_same_json_form(queue):
    sent, seen = queue.send(RECEIPT), {}
    queue.signal(sent.id, "paid", RECEIPT)

    def handle(message):
        message.progress(RECEIPT)
        seen["progress"] = json.loads(status(queue, sent)["progress"])
        seen.update(
            body=message.body, step=message.step.run("a", lambda: RECEIPT), signal=message.step.wait_for("paid")
        )
        return RECEIPT

    queue.work(handle)
    seen["result"] = queue.result(sent.id, timeout_ms=TIMEOUT_MS)
    assert seen == dict.fromkeys(["progress", "body", "step", "signal", "result"], AS_JSON)


@pytest.mark.parametrize("schema", [None, Any], ids=["without a schema", "with a schema"])
def test_every_way_to_send_stores_the_same_json_form(client, queue, schema):
    target = client.create_queue(f"{queue.name}-target", schema=schema)
    target.send_batch([{"body": RECEIPT}])
    queue.send(1)
    [message] = queue.receive(wait_ms=60_000)
    message.step.spawn("children", target, [{"body": RECEIPT}])
    message.send_on_ack(target, RECEIPT)
    message.ack(RECEIPT)
    until(lambda: len(stored(client, target)) == 3)
    assert list(map(json.loads, stored(client, target))) == [AS_JSON] * 3
    assert json.loads(target.schedule("daily", RECEIPT, cron="0 0 1 1 *")["message"]["body"]) == AS_JSON
    assert queue.result(message.id) == AS_JSON


@pytest.mark.parametrize("settle", [lambda _: object(), lambda message: message.ack(object())], ids=["return", "ack"])
def test_on_error_learns_of_a_result_that_cannot_be_encoded(queue, settle):
    errors = []
    worker = queue.work(settle, on_error=lambda error, _: errors.append(error.code))
    with pytest.raises(PhxQueueError, match="result_omitted"):
        queue.result(queue.send(1).id, timeout_ms=TIMEOUT_MS)
    worker.close()
    assert errors == ["result_omitted"]


def test_get_and_the_listings_decode_a_body_with_the_schema_of_the_queue(url, client, queue):
    orders = client.queue(queue.name, schema=Order)
    sent = orders.send(RECEIPT.order)
    assert orders.get(sent.id).body == RECEIPT.order
    assert [each.body for each in orders.peek()] == [RECEIPT.order]
    orders.receive(wait_ms=60_000)[0].nack(dead=True)
    assert [each.body for each in orders.dead_letters()] == [RECEIPT.order]

    async def list_bodies(queue):
        return [each.body async for each in queue.dead_letters()]

    assert run_async(url, queue, list_bodies) == [{"orderId": ID}]


def test_a_status_stays_a_dictionary_even_if_its_body_cannot_be_decoded(client, queue):
    found = queue.get(client.queue(queue.name, codec=phxqueue.TEXT).send("{").id)
    assert (found["body"], found.data) == ("{", b"{")
    assert pickle.loads(pickle.dumps(found)) == json.loads(json.dumps(found)) == found
    with pytest.raises(PhxQueueError, match="invalid_body"):
        _ = found.body


def test_half_an_emoji_in_a_reason_becomes_one_replacement_character(queue):
    failed, aborted = queue.send_batch([{"body": 1}, {"body": 2}])
    queue.receive(wait_ms=60_000)[0].nack("too slow \ud83d", dead=True)
    assert status(queue, failed)["reason"] == "too slow \ufffd"
    assert [each["id"] for each in queue.dead_letters(reason="slow \ud83d")] == [failed.id]
    assert queue.abort(aborted.id, reason="too slow \ud83d")["groups"][0]["reason"] == "too slow \ufffd"
