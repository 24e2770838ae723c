"""mypy checks this file, and nothing runs it. Strict mode fails if a line with `type: ignore` has no error."""

from datetime import timedelta
from typing import Any

from pydantic import BaseModel, TypeAdapter
from typing_extensions import assert_type

import phxqueue
from phxqueue import testing


class Order(BaseModel):
    cents: int


def blocking(client: phxqueue.Client) -> None:
    assert_type(client.create_queue("jobs", max_attempts=3), phxqueue.Queue[Any])
    lines = client.queue("lines", codec=phxqueue.TEXT)
    assert_type(lines.send("a", key="k", priority=9), phxqueue.SentMessage)
    lines.send(b"a")  # type: ignore[arg-type]
    lines.send("a", priority="high")  # type: ignore[arg-type]
    lines.send("a", delay=1)  # type: ignore[call-arg]
    assert_type(lines.work(lambda message: assert_type(message.body, str), concurrency=2).join(), bool)
    for message in lines.receive(10):
        message.send_on_ack(lines, "b", key="k")
        assert_type(message.ack(), None)
    lines.work_batch(lambda messages: assert_type(messages[0].body, str), size=500, per_key=10)
    assert_type(lines.group("audit").purge(tenant="acme"), int)
    assert_type(next(lines.dead_letters(reason="declined")), phxqueue.StoredMessage[str])
    assert_type(lines.abort(dedup_id="order-1").body, str)
    assert_type(client.queue("orders", schema=Order), phxqueue.Queue[Order])
    assert_type(client.create_queue("orders", schema=TypeAdapter(list[Order])), phxqueue.Queue[list[Order]])


async def awaiting() -> None:
    async with phxqueue.connect_async("http://127.0.0.1:7400", timeout_ms=1_000) as client:
        photos = await client.create_queue("photos", codec=phxqueue.BYTES)
        assert_type(await photos.send(b"a"), phxqueue.SentMessage)
        photos.send(b"a")  # type: ignore[unused-coroutine]
        for message in await photos.receive():
            assert_type(message.body, bytes)
            await message.nack("no")
        async for letter in photos.dead_letters():
            assert_type(await photos.redrive_dead_letters(ids=[letter["id"]]), int)


def workflow(message: phxqueue.Message[Order], parcels: phxqueue.Queue[str]) -> None:
    assert_type(message.step.run("charge", lambda context: context.idempotency_key), str)
    assert_type(message.step.run("price", lambda: message.body.cents), int)
    message.step.run("price", message.body.cents)  # type: ignore[call-overload]
    assert_type(message.step.spawn("parcels", parcels, ({"body": item, "key": item} for item in "ab")), int)
    message.step.spawn("parcels", parcels, ["a"])  # type: ignore[list-item]
    assert_type(next(message.step.join("shipped").children()).outcome, str)
    parcels.signal(name="approved", value=True, dedup_id="order-1")
    parcels.signal(message.id, "turn", "hello", id="request-1")
    assert_type(message.step.run("order", lambda: {"cents": 1}, schema=Order, retry={"max_attempts": 3}), Order)
    message.step.run("price", int, retries=3)  # type: ignore[call-overload]
    assert_type(message.step.wait_for_any("turn", ["cancel"], timeout_ms=timedelta(days=1)), phxqueue.Signal | None)
    message.step.invoke("label", parcels, "tea", key="k")
    message.step.invoke("label", parcels, "tea", dedup_id="d")  # type: ignore[call-arg]
    assert_type(testing.skip_waits(parcels), int)


async def async_workflow(message: phxqueue.AsyncMessage[Order]) -> None:
    async def charge(context: phxqueue.StepContext) -> int:
        return len(context.idempotency_key)

    assert_type(await message.step.run("charge", charge), int)
    assert_type(await message.step.run("key", lambda context: context.idempotency_key), str)
    assert_type(await message.step.run("price", lambda: message.body.cents), int)
    assert_type(await message.step.run("order", charge, schema=Order, timeout_ms=timedelta(seconds=1)), Order)
    message.step.sleep("cool-off", 1_000)  # type: ignore[unused-coroutine]
    async for child in (await message.step.join("shipped", timeout_ms=1_000)).children():
        assert_type(child, phxqueue.Child)


def kinds(jobs: phxqueue.Queue[Any], message: phxqueue.Message[Any]) -> None:
    def on_order(message: phxqueue.Message[Order]) -> None: ...

    order, note = jobs.kind("order", schema=Order), jobs.kind("note", codec=phxqueue.TEXT)
    unchecked: phxqueue.MessageKind[int] = jobs.kind("count")
    assert_type(jobs.kind("any"), phxqueue.MessageKind[Any])
    assert_type(order.send(Order(cents=1)), phxqueue.SentMessage)
    assert_type(order.get(dedup_id="a").body, Order)
    order.send("a")  # type: ignore[arg-type]
    unchecked.send("a")  # type: ignore[arg-type]
    order.schedule("nightly", "a", every_ms=1)  # type: ignore[arg-type]
    message.send_on_ack(order, "a")  # type: ignore[misc]
    message.step.invoke("bill", order, Order(cents=1))
    assert_type(order.send_batch([{"body": Order(cents=1), "key": "k"}]), list[phxqueue.SentMessage])
    order.send_batch([{"body": "a"}])  # type: ignore[typeddict-item]
    message.step.spawn("bills", order, ({"body": Order(cents=cents)} for cents in (1, 2)))
    message.step.spawn("bills", order, [{"body": "a"}])  # type: ignore[typeddict-item]
    message.postpone(1, hold="tenant")
    message.postpone(1, hold="key")  # type: ignore[arg-type]
    note.handled_by(on_order)  # type: ignore[arg-type]
    jobs.work_kinds([order.handled_by(on_order), note.handled_by(lambda each: assert_type(each.body, str))])
    assert_type(next(order.follow("id")), phxqueue.GroupStatus)
    assert_type(next(phxqueue.to_event_stream(order.follow("id"))), bytes)


def untyped_batches(orders: phxqueue.Queue[Order], step: phxqueue.Step, batch: list[phxqueue.BatchMessage]) -> None:
    orders.send_batch([{"body": {"cents": 1}}])
    step.spawn("bills", orders, [{"body": {"cents": 1}}, {"body": Order(cents=1)}])
    step.spawn("bills", "orders", [{"body": 1}, {"body": "a"}, {"body": []}])
    step.spawn("bills", orders if batch else "orders", [{"body": {}}])
    step.spawn("bills", "orders", [])
    step.spawn("bills", orders.kind("order", schema=Order), batch)
    orders.kind("order", schema=Order).send_batch(batch)


def undos(step: phxqueue.Step) -> None:
    def refund(context: phxqueue.UndoContext[Order]) -> None:
        assert_type(context.value, Order | None)

    assert_type(step.run("charge", lambda: Order(cents=1), schema=Order, undo=refund), Order)
    assert_type(step.run("count", lambda: step.version, undo=lambda: None), int)
    step.run("reserve", list, undo=lambda context: context.action_key)
    step.invoke("ship", "parcels", 1, final=True)
    step.invoke("ship", "parcels", 1, undo="recall")  # type: ignore[arg-type]


async def async_kinds(jobs: phxqueue.AsyncQueue[Any], step: phxqueue.AsyncStep) -> None:
    order = jobs.kind("order", schema=Order)
    await order.send_batch([{"body": "a"}])  # type: ignore[typeddict-item]
    await step.spawn("bills", order, [{"body": Order(cents=1)}])
    await step.spawn("bills", "orders", [{"body": 1}, {"body": "a"}])
    await step.spawn("bills", order, [{"body": "a"}])  # type: ignore[typeddict-item]
    await order.send("a")  # type: ignore[arg-type]
    jobs.work_kinds([order.handled_by(lambda each: assert_type(each, phxqueue.AsyncMessage[Order]))])
    async for event in phxqueue.to_event_stream(order.follow("id")):
        assert_type(event, bytes)
