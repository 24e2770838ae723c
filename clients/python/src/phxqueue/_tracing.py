"""The points at which `phxqueue.opentelemetry` makes spans. They run on the application's threads and event loops."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import Any, Protocol

from ._delivery import Delivery
from ._options import as_mapping
from ._transport.http import Url

End = Callable[[object], None]
"""Ends a span with an outcome: an exception, a `SentMessage` or None."""


class Tracer(Protocol):
    """Starts the spans of sends and handlers."""

    def send(self, queue: str, url: Url | None, headers: dict[str, str]) -> End:
        """Starts the span of one message, and adds its context to the headers."""

    def process(self, messages: Sequence[Delivery], url: Url, is_batch: bool) -> End:
        """Starts the span of a handler's call, and makes it current. Each call has its own context variables."""


tracer: Tracer | None = None


class SendSpans:
    """The spans of one call that sends. As a context manager, it ends them if the call fails before it has begun."""

    def __init__(self, queue: str, url: Url | None) -> None:
        self.ends: list[End] = []
        self._queue = queue
        self._url = url

    def start(self, options: Mapping[str, Any]) -> Mapping[str, Any]:
        """Starts the span of the next message, and returns its options with the span's headers."""
        if tracer is None:
            return options
        headers = {} if options.get("headers") is None else as_mapping(options["headers"])
        if not isinstance(headers, dict):
            return {**options, "headers": headers}
        self.ends.append(tracer.send(self._queue, self._url, headers))
        return {**options, "headers": headers}

    def end(self, outcome: object) -> None:
        """Ends the spans with the call's result or error. That of a batch has an outcome for each message."""
        outcomes = getattr(outcome, "results", outcome)
        for at, end in enumerate(self.ends):
            end(outcomes[at] if isinstance(outcomes, list) else outcome)

    def __enter__(self) -> SendSpans:
        return self

    def __exit__(self, _: object, error: BaseException | None, __: object) -> None:
        if error is not None:
            self.end(error)
