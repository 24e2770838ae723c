"""Decides how much a sender accepts and has in flight, so that an overload costs only the excess."""

import math
from collections import deque
from dataclasses import dataclass

from .._errors import PhxQueueError
from .._limits import BATCH_MESSAGES_MAX

# The size of the unfinished sends from which further calls fail.
_BUFFER_BYTES_MAX = 256 * 1024 * 1024
# The memory that an unfinished send needs besides its content.
_SEND_OVERHEAD_BYTES = 512
# A request should take at most this long, and at most this share of a send's time limit.
_REQUEST_S_MAX, _REQUEST_SHARE_MAX = 0.5, 0.1
# A request may exceed the measured rate by this much, so that it can grow, and competing senders reach equal shares.
_EXTRA_BYTES = 192 * 1024
# The rate needs at least the first number of samples, and uses at most the second.
_SAMPLES_MIN, _SAMPLES_MAX = 3, 6
# A sample lasts at least this share of a send's time limit.
_SAMPLE_SHARE = 1 / 30
# A backlog must drain within this share of a send's time limit, because the rate varies.
_DRAIN_SHARE = 0.9
# New sends may always replace this share of the confirmed ones, so that a falling estimate never refuses all of them.
_REFILL_SHARE = 0.75
# A request that took longer has met an outage, which says nothing about the next one.
_NEEDED_S_MAX = 3


@dataclass(slots=True)
class _Sample:
    duration_s: float = 0
    messages: int = 0
    size: int = 0

    def add(self, duration_s: float, messages: int, size: int) -> None:
        self.duration_s += duration_s
        self.messages += messages
        self.size += size


class FlowControl:
    """Counts the unfinished sends to one queue, and measures how fast the cluster confirms them."""

    def __init__(self, timeout_s: float) -> None:
        self.request_bytes_max = math.inf
        """About what the cluster confirms in the time that a request should take."""
        self._timeout_s = timeout_s
        self._target_s = min(_REQUEST_S_MAX, _REQUEST_SHARE_MAX * timeout_s)
        self._messages = 0
        self._size = 0
        self._latency_s = 0.0
        self._samples: deque[_Sample] = deque(maxlen=_SAMPLES_MAX)
        self._current = _Sample()
        # The sum of the samples that count, once there are enough.
        self._total: _Sample | None = None
        # The number of sends that may join the backlog whatever its length.
        self._credit = 0.0

    @property
    def needed_s(self) -> float:
        """Under a backlog, a send with less time left than this would probably end with an unknown outcome."""
        if self._total is not None:
            return min(2 * self._latency_s, _NEEDED_S_MAX, self._timeout_s / 4)
        # Without an estimate the margin is generous, because requests that all time out would never give one.
        has_backlog = self._messages > BATCH_MESSAGES_MAX or self._size > self.request_bytes_max
        return (1 - _DRAIN_SHARE) * self._timeout_s if has_backlog else 0

    def admit(self, messages: int, size: int) -> None:
        """Counts the sends of a call, or raises `buffer_full` or `overloaded`."""
        if self._size + _SEND_OVERHEAD_BYTES * self._messages >= _BUFFER_BYTES_MAX:
            problem = f"unfinished sends fill the client's buffer of {_BUFFER_BYTES_MAX} bytes"
            raise PhxQueueError("buffer_full", f"{problem}: await some of them first", retryable=True)
        if messages > self._credit and not self._can_drain():
            limit_ms = round(self._timeout_s * 1000)
            problem = f"the cluster cannot store the {self._messages} earlier sends and this one within {limit_ms} ms"
            raise PhxQueueError("overloaded", f"{problem}: send more slowly, or try again later", retryable=True)
        self._credit = max(0, self._credit - messages)
        self._messages += messages
        self._size += size

    def remove(self, size: int) -> None:
        """Stops counting a send that has its outcome."""
        self._messages -= 1
        self._size -= size
        if self._messages == 0:
            self._forget_rate()

    def record(self, messages: int, size: int, latency_s: float, *, was_full: bool) -> None:
        """Takes what a request has stored. One that was not full shows what the application sends, and no limit."""
        if messages > 0:
            self._latency_s = latency_s
        bytes_max = _EXTRA_BYTES + size * self._target_s / max(0.001, latency_s)
        # After a quick reply, a low rate means that the sender had little to send.
        if latency_s > self._target_s or bytes_max > self.request_bytes_max:
            self.request_bytes_max = bytes_max
        if not was_full:
            return self._forget_rate()
        self._credit = min(self._credit + _REFILL_SHARE * messages, self._total.messages if self._total else 0)
        self._current.add(latency_s, messages, size)
        if messages > 0 and self._current.duration_s >= _SAMPLE_SHARE * self._timeout_s:
            self._end_sample()

    def _end_sample(self) -> None:
        self._samples.append(self._current)
        self._current = _Sample()
        if len(self._samples) < _SAMPLES_MIN:
            return
        self._total = _Sample()
        # A sample ends with a confirmation, so a failover or a stall of this process lies within a single, long one.
        for sample in sorted(self._samples, key=lambda each: each.duration_s)[:-1]:
            self._total.add(sample.duration_s, sample.messages, sample.size)

    def _forget_rate(self) -> None:
        self._samples.clear()
        self._current, self._total = _Sample(), None

    def _can_drain(self) -> bool:
        if (total := self._total) is None:
            return True
        # It is unknown whether the number or the size limits the rate, so the more hopeful estimate counts.
        drain_s = total.duration_s * min(self._messages / total.messages, self._size / total.size)
        # A send must have time for two requests at its turn, and the estimate already includes one.
        return drain_s <= _DRAIN_SHARE * (self._timeout_s - self.needed_s / 2)
