"""Schemas with pydantic, and tracing with OpenTelemetry."""

import asyncio
import dataclasses
import subprocess
import sys
import threading
from datetime import datetime, timezone

import pydantic
import pytest
from opentelemetry.sdk.trace import SpanProcessor, TracerProvider
from support import TIMEOUT_MS, run_async, stored, until, until_state

import phxqueue
from phxqueue import PhxQueueError
from phxqueue.opentelemetry import instrument


class Order(pydantic.BaseModel):
    cents: pydantic.PositiveInt
    placed_at: datetime = pydantic.Field(alias="placedAt")


def test_a_schema_checks_sends_and_gives_handlers_its_instances(client, queue):
    orders = client.create_queue(queue.name, schema=Order)
    order = Order(cents=5, placedAt=datetime(2026, 1, 2, tzinfo=timezone.utc))
    for bad in [{"cents": 0, "placedAt": order.placed_at}, order.model_copy(update={"cents": -1}), object()]:
        with pytest.raises(PhxQueueError, match="invalid_body"):
            orders.send(bad)
    sent = [orders.send(order), orders.send({"cents": 5, "placedAt": order.placed_at})]
    assert stored(client, queue) == ['{"cents":5,"placedAt":"2026-01-02T00:00:00Z"}'] * 2
    foreign = queue.send({"cents": "many"})
    orders.work(lambda message: message.body == order, on_error=lambda *_: None)
    assert [orders.result(each.id, timeout_ms=TIMEOUT_MS) for each in sent] == [True, True]
    found = until_state(queue, foreign, "dead")
    assert (found["attempts"], "cents" in found["reason"]) == (1, True)


def test_a_schema_is_any_type_that_pydantic_can_check(client, queue):
    point = dataclasses.make_dataclass("Point", [("x", int)])
    for schema, body in [(point, point(1)), (pydantic.TypeAdapter(set[int]), {2})]:
        typed = client.queue(queue.name, schema=schema)
        typed.send(body)
        assert typed.receive(wait_ms=60_000)[0].body == body
    for options in [{"schema": threading.Thread}, {"schema": Order, "codec": phxqueue.TEXT}]:
        with pytest.raises(PhxQueueError, match=r"invalid_argument.*schema"):
            client.queue(queue.name, **options)


def test_the_client_needs_neither_package(url):
    code = "import sys; sys.modules.update(pydantic=None, opentelemetry=None); import phxqueue"
    code += f"; phxqueue.Client('{url}').queue('q', schema=int)"
    assert (
        "needs the package pydantic"
        in subprocess.run([sys.executable, "-c", code], capture_output=True, text=True).stderr
    )


class Spans(SpanProcessor):
    def __init__(self):
        self.ended, self.threads = [], set()
        provider = TracerProvider(shutdown_on_exit=False)
        provider.add_span_processor(self)
        self.tracer, self.stop = provider.get_tracer("test"), instrument(provider)

    def on_end(self, span):
        self.threads.add(threading.current_thread().name)
        self.ended.append(span)

    def named(self, name):
        return [span for span in self.ended if span.name.split()[0] == name]


@pytest.fixture
def spans():
    spans = Spans()
    yield spans
    spans.stop()
    assert "phxqueue-io" not in spans.threads


def test_a_trace_leads_from_the_sender_through_each_attempt_to_the_follow_up(client, queue, spans):
    headers, emails = {"own": "1"}, client.create_queue(f"{queue.name}-emails")
    with spans.tracer.start_as_current_span("request") as request:
        sent = queue.send(1, headers=headers)
    queue.work(lambda message: message.send_on_ack(emails, 1 / (message.attempt - 1)), on_error=lambda *_: None)
    [email] = emails.receive(wait_ms=60_000)
    (send, follow_up), (failed, handled) = spans.named("send"), spans.named("process")
    assert headers == {"own": "1"}
    assert send.attributes["messaging.message.id"] == handled.attributes["messaging.message.id"] == sent.id
    assert [span.parent.span_id for span in (send, failed, handled, follow_up)] == [
        span.context.span_id for span in (request, send, send, handled)
    ]
    assert [span.attributes.get("error.type") for span in (failed, handled)] == ["ZeroDivisionError", None]
    assert f"{follow_up.context.span_id:016x}" in email.headers["traceparent"]
    spans.stop()
    emails.send(2)
    assert emails.receive(wait_ms=60_000)[0].headers == {}


def test_a_follow_up_inherits_neither_a_trace_state_nor_an_outbox_id(client, queue, spans):
    emails = client.create_queue(f"{queue.name}-emails")
    copied = {"tracestate": "a=b", "outbox-id": "1b4e28ba-2fa1-41d2-883f-0016d3cca427", "own": "1"}
    queue.send(1)
    queue.work(lambda message: message.send_on_ack(emails, 1, headers=copied))
    [email] = emails.receive(wait_ms=60_000)
    assert email.headers.keys() == {"own", "traceparent"}


def test_a_trace_leads_from_a_parent_to_its_child_and_a_suspension_is_no_error(queue, spans):
    def handle(message):
        if message.parent is None:
            message.step.spawn("child", queue, [{"body": 2}])
            message.step.join("all")

    sent = queue.send(1)
    queue.work(handle)
    queue.result(sent.id, timeout_ms=TIMEOUT_MS)
    (send, spawn), (suspended, child, resumed) = spans.named("send"), spans.named("process")
    assert [span.parent.span_id for span in (suspended, spawn, child, resumed)] == [
        span.context.span_id for span in (send, suspended, spawn, send)
    ]
    assert child.attributes["messaging.phxqueue.parent.id"] == sent.id
    assert all(span.status.is_ok for span in spans.ended)


def test_the_span_of_an_async_batch_covers_its_awaits_and_links_to_each_send(url, queue, spans):
    async def handle(_):
        await asyncio.sleep(0)
        spans.tracer.start_span("inner").end()

    async def work(queue):
        sent = await queue.send_batch([{"body": 1}, {"body": 2}])
        queue.work_batch(handle)
        await queue.result(sent[1].id, timeout_ms=TIMEOUT_MS)
        return sent

    sent = run_async(url, queue, work)
    *sends, inner, batch = spans.ended
    assert [span.attributes["messaging.message.id"] for span in sends] == [each.id for each in sent]
    assert [link.context.span_id for link in batch.links] == [span.context.span_id for span in sends]
    assert (inner.parent.span_id, batch.attributes["messaging.batch.message_count"]) == (batch.context.span_id, 2)


def test_a_send_that_fails_or_is_cancelled_ends_its_span(url, client, queue, spans):
    for send in [lambda: queue.send_batch([{"body": 1}, {"body": {1}}]), lambda: client.queue("missing").send(1)]:
        with pytest.raises(PhxQueueError):
            send()

    async def cancel(queue):
        sending = asyncio.create_task(queue.send(1))
        await asyncio.sleep(0)
        sending.cancel()

    run_async(url, queue, cancel)
    until(lambda: len(spans.ended) == 4)
    errors = [span.attributes["error.type"] for span in spans.ended]
    assert errors == ["invalid_body", "invalid_body", "queue_not_found", "CancelledError"]
