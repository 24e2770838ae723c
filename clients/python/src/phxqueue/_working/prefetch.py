"""The messages that a worker with the option `prefetch` holds until a slot is free. It runs on the I/O thread.

The collections of `Prefetch` that contain a message give its state:

    State      Collections         The message waits for
    blocked    waiting             `line_up`, which comes when no earlier message of its key holds it up
    in line    waiting, _line      a free slot
    reserved   _slots              `line_up`
    starting   _slots, _starting   the end of all pauses
    running    _slots              the end of its handler

    From               To         Method        When
    (received)         reserved   add           a slot is free, and it is the first of its key or must not wait
    (received)         released   add           no slot is free, and it must not wait; or a hold covers it
    (received)         blocked    add           otherwise
    blocked            in line    line_up
    reserved           starting   line_up
    in line            starting   _fill_slots   a slot is free, it is first in line, and the pool is not paused
    starting           running    advance       no pause is in progress
    blocked, in line   released   _give_back    it has waited for `_WAIT_S_MAX`, a hold covers it, or the worker closes
    running            (gone)     leave         its handler has ended
    blocked, reserved  (gone)     leave         its handler will not start

A released message goes back to the server with the later messages of its key, so that the key keeps its order.
"""

import asyncio
import heapq
import itertools
from collections import OrderedDict, deque
from collections.abc import Callable, Coroutine, Iterable
from typing import Any, Protocol

from .._io import any_done, now, spawn
from .job import Held, Job, link_keys
from .lease import Lease

# A message goes back if it has found no slot within this time.
_WAIT_S_MAX = 1.0
# Each message that is handled this soon after its delivery restores one message of the prefetch.
_PROMPT_S = 0.4
# After it has released a message that must not wait, the worker prefetches nothing until such a message has found a
# slot, or for this many deliveries. Otherwise that message could always arrive behind others.
_CAREFUL_DELIVERIES = 64
# A release holds up the worker for at most this long, because the store of its messages may be down.
_RELEASE_S_MAX = 3.0

Start = Callable[[Held], object]


class Holder(Protocol):
    """What a `Prefetch` needs of `Handling`, which describes these members."""

    unsettled: int

    def leases_without_room(self) -> set[Lease]: ...

    def release_waiting(self, messages: list[Held]) -> "asyncio.Task[None]": ...

    def confirm(self, calls: list[list[Held]]) -> Coroutine[Any, Any, None]: ...


class Prefetch:
    """Gives out a worker's slots in the order of delivery. A message passes through `add`, `line_up` and `leave`."""

    def __init__(self, job: Job, holder: Holder, end_poll: Callable[[], object]) -> None:
        # How many messages the worker may now hold beyond its slots, from 0 to `job.prefetch`. It falls to 0 when
        # a message is overdue or must not wait, and `leave` raises it by one.
        self.limit = job.prefetch
        # The messages without a slot, each with its place in the order of delivery. The first is due first.
        # Invariant: none of them is in `_slots`, and `_must_not_wait` was false for each at its delivery.
        self.waiting: OrderedDict[Held, int] = OrderedDict()
        self._job = job
        self._holder = holder
        self._end_poll = end_poll
        self._places = itertools.count()
        # A heap by place. Invariant: each of its messages is also in `waiting`.
        self._line: list[tuple[int, Held, Start]] = []
        # It can exceed the concurrency, because a workflow that waits for room lends its slot to another message.
        self._slots: set[Held] = set()
        # Invariant: each of these messages is also in `_slots`. After `advance`, there are none unless a pause lasts.
        self._starting: deque[tuple[Held, Start]] = deque()
        # The number of unfinished requests of `pause_for`.
        self._pauses = 0
        # The number of deliveries until `limit` may grow again. Invariant: `limit` is 0 while this is positive.
        self._careful_deliveries = 0
        # While messages wait, it is set for the time when the first is overdue, or earlier.
        self._timer: asyncio.TimerHandle | None = None

    def add(self, messages: list[Held]) -> list[Held]:
        """Takes the messages of a receive, and returns those that it has not given back."""
        self.advance()
        time = now()
        free = self._count_free_slots()
        firsts_of_keys = set(link_keys(messages))
        refused: dict[Held, None] = {}
        self._careful_deliveries = max(0, self._careful_deliveries - 1)
        for held in messages:
            if held in refused:
                continue
            held.delivered_at = time
            if held.lease.hold_request is not None:
                refused |= dict.fromkeys(held.with_later())
                continue
            must_not_wait = self._must_not_wait(held)
            if must_not_wait:
                self.limit = 0
                # A message that finds no slot will come again, and must then find one.
                self._careful_deliveries = 1 if free > 0 else _CAREFUL_DELIVERIES
            if free > 0 and (must_not_wait or held in firsts_of_keys):
                free -= 1
                self._slots.add(held)
            elif must_not_wait:
                refused |= dict.fromkeys(held.with_later())
            else:
                self.waiting[held] = next(self._places)
                self._publish_wait(held, time + _WAIT_S_MAX)
        self._set_timer()
        return self._refuse(messages, refused) if refused else messages

    def _refuse(self, messages: list[Held], refused: dict[Held, None]) -> list[Held]:
        """Releases some messages of a receive, and returns the others."""
        release = self._holder.release_waiting(list(refused))
        # A handler that crashed the process before the answer would make these messages dead letters.
        if any(map(self._must_not_wait, refused)):
            self.pause_for(is_answered_soon(release))
        kept = [held for held in messages if held not in refused]
        for held in kept:
            if held.later in refused:
                held.later = None
        return kept

    def line_up(self, held: Held, start: Start) -> None:
        """Makes `advance` call `start` once the message has a slot, unless the message goes back first."""
        if held in self._slots:
            self._starting.append((held, start))
        elif held in self.waiting:
            heapq.heappush(self._line, (self.waiting[held], held, start))

    def leave(self, held: Held) -> None:
        """Forgets a message whose handler has ended or will not start. Call `advance` afterwards."""
        self._slots.discard(held)
        self.waiting.pop(held, None)
        may_grow = self.limit < self._job.prefetch and not (self._careful_deliveries or held.lease.is_unstarted)
        if may_grow and now() - held.delivered_at < _PROMPT_S:
            self.limit += 1

    def advance(self, *, is_confirmed: bool = False) -> None:
        """Fills the free slots, and starts their messages."""
        self._fill_slots()
        while self._starting and not self._pauses:
            if not is_confirmed and self._starting[0][0].lease.needs_confirmation(self._holder.unsettled):
                # One request covers all messages. Otherwise each of them would wait for a commit of its own.
                self.pause_for(self._holder.confirm([[held for held, _ in self._starting], list(self.waiting)]))
            else:
                held, start = self._starting.popleft()
                start(held)

    def pause_for(self, request: Coroutine[Any, Any, object]) -> None:
        """Makes a request, and starts no handler until it has ended."""

        async def pause() -> None:
            try:
                await request
            finally:
                self._pauses -= 1
                self.advance(is_confirmed=True)

        self._pauses += 1
        spawn(pause())

    def apply_holds(self) -> None:
        """Gives back the waiting messages that a hold covers, which makes room for those of other tenants."""
        self._give_back([held for held in self.waiting if held.lease.hold_request is not None])

    def close(self) -> None:
        """Gives back all waiting messages."""
        self._give_back(self.waiting)

    def _must_not_wait(self, held: Held) -> bool:
        """Whether a crash during the wait would make the message a dead letter, or it is suspected of causing one."""
        message, supervisor = held.message, self._job.supervisor
        return message._is_last_attempt or message.isolate or bool(supervisor and supervisor.is_suspect(held.lease))

    def _count_free_slots(self) -> int:
        return self._job.concurrency - len(self._slots) + len(self._holder.leases_without_room())

    def _fill_slots(self) -> None:
        supervisor = self._job.supervisor
        while self._line and self._count_free_slots() > 0 and not (supervisor and supervisor.is_paused):
            _, held, start = heapq.heappop(self._line)
            # The pool reads the time first and its table then. So if it has released the message, the check sees that.
            self._publish_wait(held, 0)
            if _is_overdue(held):
                self._give_back_overdue()
            else:
                del self.waiting[held]
                self._slots.add(held)
                self._starting.append((held, start))

    def _publish_wait(self, held: Held, until: float) -> None:
        if self._job.supervisor is not None:
            self._job.supervisor.note_wait(held.lease, until)

    def _set_timer(self) -> None:
        if self._timer is None and self.waiting:
            due = next(iter(self.waiting)).delivered_at + _WAIT_S_MAX
            self._timer = asyncio.get_running_loop().call_at(due, self._check)

    def _check(self) -> None:
        self._timer = None
        self._give_back_overdue()
        self.advance()
        self._set_timer()

    def _give_back_overdue(self) -> None:
        if overdue := list(itertools.takewhile(_is_overdue, self.waiting)):
            self.limit = 0
            # The receive in progress would lease the messages again.
            self._end_poll()
            self._give_back(overdue)

    def _give_back(self, messages: Iterable[Held]) -> None:
        """Releases waiting messages, and the later ones of their keys."""
        released: dict[Held, None] = {}
        for held in messages:
            if held not in released:
                released |= dict.fromkeys(held.with_later())
        for held in released:
            self.leave(held)
        self._line = sorted(entry for entry in self._line if entry[1] not in released)
        if released:
            self._holder.release_waiting(list(released))


async def is_answered_soon(release: "asyncio.Task[None]") -> bool:
    """Waits for as long as a release may hold up the worker, and returns whether it has ended."""
    return await any_done(_RELEASE_S_MAX, release)


def _is_overdue(held: Held) -> bool:
    return now() >= held.delivered_at + _WAIT_S_MAX
