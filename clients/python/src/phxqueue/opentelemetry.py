"""OpenTelemetry spans for sends and handlers. This module needs the package `opentelemetry-api`."""

from __future__ import annotations

import functools
from collections.abc import Callable, Sequence

from opentelemetry import context, propagate, trace

from . import _tracing as tracing
from ._delivery import Delivery
from ._errors import PhxQueueError
from ._sending.sender import SentMessage
from ._transport.http import Url

__all__ = ["instrument"]


def instrument(tracer_provider: trace.TracerProvider | None = None) -> Callable[[], None]:
    """Makes a span for each message that this process sends, and one for each call of a handler.

    The global propagator carries the context in the message's headers, so a handler's span is a child of its send and
    has a link to it. The span of a batch has the links alone. Returns a function that stops this.
    """
    tracer = tracing.tracer = _Tracer(trace.get_tracer("phxqueue", tracer_provider=tracer_provider))

    def stop() -> None:
        if tracing.tracer is tracer:
            tracing.tracer = None

    return stop


class _Tracer:
    def __init__(self, tracer: trace.Tracer) -> None:
        self._tracer = tracer

    def send(self, queue: str, url: Url | None, headers: dict[str, str]) -> tracing.End:
        parent = context.get_current()
        # Headers that the caller has passed on name the parent if no span is active.
        if not trace.get_current_span().get_span_context().is_valid:
            parent = propagate.extract({name: text for name, text in headers.items() if isinstance(text, str)}, parent)
        span = self._tracer.start_span(
            f"send {queue}", parent, trace.SpanKind.PRODUCER, _attributes("send", queue, url)
        )
        injected: dict[str, str] = {}
        propagate.inject(injected, trace.set_span_in_context(span, parent))
        # A copied tracestate belongs to the traceparent that is being replaced.
        if "traceparent" in injected:
            headers.pop("tracestate", None)
        headers.update(injected)
        return functools.partial(_end, span)

    def process(self, messages: Sequence[Delivery], url: Url, is_batch: bool) -> tracing.End:
        first = messages[0]
        parents = [propagate.extract(message.headers, context.Context()) for message in messages]
        sends = [trace.get_current_span(parent).get_span_context() for parent in parents]
        attributes = {**_attributes("process", first.queue, url), "messaging.consumer.group.name": first.group}
        if is_batch:
            attributes["messaging.batch.message_count"] = len(messages)
        else:
            attributes |= {"messaging.message.id": first.id, "messaging.phxqueue.attempt": first.attempt}
            if spawner := first._lease.json.get("parent"):
                attributes["messaging.phxqueue.parent.id"] = spawner["id"]
        parent = context.Context() if is_batch else parents[0]
        links = [trace.Link(send) for send in sends if send.is_valid]
        span = self._tracer.start_span(f"process {first.queue}", parent, trace.SpanKind.CONSUMER, attributes, links)
        context.attach(trace.set_span_in_context(span, parent))
        return functools.partial(_end, span)


def _attributes(operation: str, queue: str, url: Url | None) -> dict[str, str | int]:
    """The attributes of OpenTelemetry's conventions for messaging. A send to an outbox may know no server."""
    server: dict[str, str | int] = {} if url is None else {"server.address": url.host, "server.port": url.port}
    return {
        "messaging.system": "phxqueue",
        "messaging.operation.name": operation,
        "messaging.operation.type": operation,
        "messaging.destination.name": queue,
        **server,
    }


def _end(span: trace.Span, outcome: object) -> None:
    if isinstance(outcome, SentMessage):
        span.set_attribute("messaging.message.id", outcome.id)
    elif isinstance(outcome, BaseException):
        span.set_status(trace.StatusCode.ERROR, str(outcome))
        span.record_exception(outcome)
        span.set_attribute("error.type", outcome.code if isinstance(outcome, PhxQueueError) else type(outcome).__name__)
    span.end()
