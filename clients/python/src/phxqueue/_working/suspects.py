"""Lets suspects, messages that may crash the process, run beside other messages. It runs on the I/O thread."""

from __future__ import annotations

import asyncio
from collections.abc import Collection
from typing import Protocol

from .._io import Changes, spawn

# Sharing outlasts its suspects by this time. Otherwise quick handlers would get one suspect in each reply.
_LINGER_S = 0.25


class _Suspect(Protocol):
    @property
    def is_forgotten(self) -> bool:
        """Whether its worker no longer holds it."""


class _Worker(Protocol):
    @property
    def is_at_risk(self) -> bool:
        """Whether it has a message on its last attempt, or a receive that may bring one."""

    def end_poll(self) -> None:
        """Ends its receive in progress."""


class SharedSuspects:
    """Keeps a client's suspects apart from messages on their last attempts, which a crash would make dead letters."""

    def __init__(self, workers: Collection[_Worker], changes: Changes) -> None:
        self._workers = workers
        self._changes = changes
        self._suspects: set[_Suspect] = set()
        # Whether suspects have arrived since the time limit of the sharing last began.
        self._has_new = False
        # Set during the sharing. It ends once no worker is at risk.
        self._turn: asyncio.Task[None] | None = None

    @property
    def is_sharing(self) -> bool:
        """Whether receives must have `suspects_held`, and messages that must run alone go back."""
        return self._turn is not None

    @property
    def count(self) -> int:
        """The value of `suspects_held`. It is above 0 throughout the sharing."""
        return max(1, sum(not held.is_forgotten for held in self._suspects)) if self.is_sharing else 0

    def add(self, suspects: Collection[_Suspect], limit_s: float) -> asyncio.Task[None]:
        """Counts suspects until they are settled, and returns the task after which they may start.

        `limit_s` limits both waits, because a handler may be waiting for a message that is kept away.
        """
        self._suspects.update(suspects)
        self._has_new = True
        self._changes.notify()
        if self._turn is None:
            for worker in self._workers:
                worker.end_poll()
            self._turn = spawn(self._wait_for_workers(limit_s))
            spawn(self._watch(self._turn, limit_s))
        return self._turn

    async def _wait_for_workers(self, limit_s: float) -> None:
        await self._changes.until(lambda: not any(worker.is_at_risk for worker in self._workers), limit_s)

    def _has_progress(self) -> bool:
        return self._has_new or any(held.is_forgotten for held in self._suspects)

    async def _watch(self, turn: asyncio.Task[None], limit_s: float) -> None:
        await turn
        # The limit begins again with each suspect's end, because those of a batch worker run one after the other.
        while self._has_progress():
            self._has_new = False
            self._suspects = {held for held in self._suspects if not held.is_forgotten}
            await self._changes.until(self._has_progress, limit_s if self._suspects else _LINGER_S)
        self._suspects.clear()
        self._turn = None
        self._changes.notify()
