"""Measures how fast a backlog drains, like drain_rate.ts, so that a sender can refuse what it cannot send in time."""

import math
from collections import deque
from dataclasses import dataclass

# The number of samples from which the rate is computed.
_SAMPLES_MIN, _SAMPLES_USUAL, _SAMPLES_MAX = 3, 6, 18
# More samples than usual are kept until they cover this time, because a slow disk confirms in bursts.
_COVERED_S = 6
# A sample lasts at least this share of a send's time limit.
_SAMPLE_SHARE = 1 / 30
# A backlog must drain within this share of a send's time limit.
_DRAIN_SHARE = 0.9
# New sends may always replace this share of the confirmed ones, so that a falling estimate never refuses all of them.
_REFILL_SHARE = 0.75
# The longest measured margin of `needed_s`. A gateway's first attempt ends after this time.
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


class DrainRate:
    """The rate of confirmations while a backlog lasts. `timeout_s` is the time limit of a send."""

    def __init__(self, timeout_s: float) -> None:
        self._timeout_s = timeout_s
        # Unlike JavaScript, `round` would round some halves down.
        covering = math.floor(_COVERED_S / (_SAMPLE_SHARE * timeout_s) + 0.5)
        self._samples: deque[_Sample] = deque(maxlen=min(max(covering, _SAMPLES_USUAL), _SAMPLES_MAX))
        # The sample in progress. The first confirmation of a backlog only starts it.
        self._current: _Sample | None = None
        self._confirmed_at = 0.0
        # The sum of the samples that count, once there are enough.
        self._total: _Sample | None = None
        # The number of sends that may join the backlog whatever its length.
        self._credit = 0.0

    def needed_s(self, latency_s: float) -> float:
        """Under a backlog, a send with less time left than this would probably end with an unknown outcome."""
        if self._timeout_s == math.inf:
            return 0
        if self._total is None:
            # Without an estimate the margin is generous, because requests that all time out would never give one.
            return (1 - _DRAIN_SHARE) * self._timeout_s
        return min(2 * latency_s, _NEEDED_S_MAX, self._timeout_s / 4)

    def record(self, messages: int, size: int, time: float) -> None:
        """Takes a confirmation that has arrived while further messages were waiting for their turn."""
        self._credit = min(self._credit + _REFILL_SHARE * messages, self._total.messages if self._total else 0)
        if self._current is None:
            self._current = _Sample()
        else:
            self._current.add(time - self._confirmed_at, messages, size)
            if self._current.duration_s >= _SAMPLE_SHARE * self._timeout_s:
                self._keep(self._current)
                self._current = _Sample()
        self._confirmed_at = time

    def reset(self) -> None:
        """Forgets the rate. Without a backlog, confirmations show what the application sends, and no limit."""
        self._samples.clear()
        self._current = self._total = None

    def admit(self, count: int, messages: int, size: int, limit_s: float) -> bool:
        """Decides whether `count` sends may join a backlog of this size. Without an estimate, they may."""
        if (total := self._total) is None:
            return True
        # It is unknown whether the number or the size limits the rate, so the more hopeful estimate counts.
        # Each message counts one more byte, because bodies may be empty.
        drain_s = total.duration_s * min(messages / total.messages, (size + messages) / (total.size + total.messages))
        if drain_s > _DRAIN_SHARE * limit_s and count > self._credit:
            return False
        self._credit = max(0, self._credit - count)
        return True

    def _keep(self, sample: _Sample) -> None:
        self._samples.append(sample)
        if len(self._samples) < _SAMPLES_MIN:
            return
        self._total = _Sample()
        # A sample ends with a confirmation, so a failover or a stall of this process lies within a single, long one.
        usual = sorted(self._samples, key=lambda each: each.duration_s)[:-1]
        # The more the rate varies, the further its slower half lies below its average.
        usual.sort(key=lambda each: each.messages / each.duration_s)
        for each in usual[: math.ceil(len(usual) / 2)]:
            self._total.add(each.duration_s, each.messages, each.size)
