"""The claim that wraps its work, for every library.

A new claim adds a marker to a setting that lasts as long as its transaction. A rollback removes the marker, and a
failed query makes it unreadable. If the marker is still there after the work, the writes can commit with the claim.
"""

import contextlib
import dataclasses
import weakref
from collections.abc import Callable, Coroutine
from typing import Any, Protocol

from .._claim_outcomes import ClaimOutcome
from .._errors import PhxQueueError, argument_error
from .._working.message import BaseMessage
from .._working.runners import await_call, block_on_call
from ._claims import begin_claim
from ._legacy.aborted import given_back_error
from ._statements import FIND_MARKER, Statement, sqlstate_of

# The SQLSTATE classes of invalid data and violated constraints. An ORM may hold such a write back until the commit.
_REFUSED_WRITES = ("22", "23")

# The outcome of each marker's claim, for as long as its message exists.
_by_marker: weakref.WeakValueDictionary[str, ClaimOutcome] = weakref.WeakValueDictionary()

NO_WORK: Any = object()
"""The default of `work`. It is not None, which is what `work=book()` passes by mistake."""


class Block(Protocol):
    """The transaction or savepoint around a claim and its work. With a blocking library, no method yields."""

    is_async: bool
    # Set by `begin` if the caller's transaction may be implicit. It adds a listener for that transaction's commit.
    on_commit: Callable[[Callable[[], None]], None] | None

    async def begin(self, stack: contextlib.AsyncExitStack) -> bool:
        """Begins a block that ends with the stack. Returns whether it is a savepoint in the caller's transaction."""

    async def fetch(self, statement: Statement) -> Any:
        """Returns the first row of a statement, or None."""


class WorkClaim:
    """One call of `claim` with `work`."""

    def __init__(
        self, message: BaseMessage[Any], name: str | None, keep_ms: object, work: Callable[[], object]
    ) -> None:
        if not callable(work):
            if isinstance(work, Coroutine):
                work.close()
            raise argument_error(f"work must be a function without arguments, not {work!r}: pass it without calling it")
        self._statement = begin_claim(message, name, keep_ms, has_work=True)
        self._work, self._lease = work, message._lease
        self._running = message._running_claims
        workflow = message._workflow
        self._step = workflow.note_claim() if workflow is not None and workflow.current_step is not None else None
        self._outcomes = message._claims if self._step is None else self._step.claims
        self._outcome = self._outcomes.setdefault(name or "", ClaimOutcome())
        self._earlier_errors = self._outcomes.failures()
        # The hook for dead letters may make a named claim after the lease has ended.
        self._was_given_back = bool(name) and self._lease.is_given_back
        self._was_stopped = bool(name) and self._is_stopped()

    def run_blocking(self, block: Block) -> bool:
        """Like `run`, for a blocking library."""
        try:
            self.run(block).send(None)
        except StopIteration as end:
            return bool(end.value)
        raise AssertionError("a blocking claim has yielded")

    async def run(self, block: Block) -> bool:
        """Claims the message and runs the work. Returns False if the message is claimed already."""
        earlier_markers: list[str] = []
        has_begun = is_complete = False
        self._running.append(self._is_stopped)
        try:
            async with contextlib.AsyncExitStack() as stack:
                is_savepoint = await block.begin(stack)
                row = await block.fetch(dataclasses.replace(self._statement, needs_transaction=False))
                has_begun = True
                if row is not None:
                    earlier_markers = row[1].split()[:-1]
                    if block.is_async:
                        await await_call(self._work)
                    else:
                        block_on_call(self._work)
                    await self._check(block, is_savepoint)
                is_complete = True
            if not is_complete:
                # psycopg's block swallows the exception `Rollback`.
                raise self._fail(self._lost_error())
        except Exception as error:
            # A handler may catch an error of its own work and return, but not one of the claim or its commit.
            is_of_work = has_begun and (not is_complete or (sqlstate_of(error) or "").startswith(_REFUSED_WRITES))
            if is_of_work:
                self._outcomes.allow_rollback()
            else:
                self._fail(PhxQueueError("rolled_back", f"{self._statement.label} has failed: {error}"))
            await self._check_earlier(block, earlier_markers)
            raise
        finally:
            self._running.remove(self._is_stopped)
        self._outcome.error = None
        if not is_savepoint:
            self._note_commit()
        elif block.on_commit is not None:
            block.on_commit(self._note_commit)
            # The first column says whether an application's test will roll the transaction back.
            if row is not None and not row[0]:
                problem = f"the transaction of {self._statement.label} has not committed: commit it before you return"
                self._outcome.missing_commit = PhxQueueError("invalid_argument", problem)
        if is_savepoint:
            _by_marker[self._statement.marker] = self._outcome
        return row is not None

    def _note_commit(self) -> None:
        self._outcome.missing_commit = None

    async def _check(self, block: Block, is_savepoint: bool) -> None:
        if self._lease.is_given_back and not self._was_given_back:
            problem = f"the message is given back, so {self._statement.label} must roll back"
            raise self._fail(PhxQueueError("suspended", problem))
        if self._is_stopped() and not self._was_stopped:
            raise self._fail(given_back_error(self._statement))
        # The next delivery would skip this work, and with it an inner claim that has failed.
        for error in self._outcomes.failures():
            if error not in self._earlier_errors:
                raise self._fail(error)
        # The rest of the caller's transaction gets the checks of a claim without `work`.
        values: dict[str, object] = {"marker": self._statement.marker}
        find = dataclasses.replace(self._statement, text=FIND_MARKER, values=values, needs_transaction=is_savepoint)
        try:
            row = await block.fetch(find)
        except Exception as cause:
            raise self._fail(self._lost_error()) from cause
        if row is None:
            raise self._fail(self._lost_error())

    async def _check_earlier(self, block: Block, markers: list[str]) -> None:
        """Work that rolls back the caller's whole transaction also undoes the earlier claims of a batch."""
        if not markers:
            return
        with contextlib.suppress(Exception):
            if await block.fetch(Statement(FIND_MARKER, {"marker": markers[-1]})) is not None:
                return
        problem = f"the work of {self._statement.label} has ended a transaction that had other claims"
        for outcome in filter(None, map(_by_marker.get, markers)):
            outcome.error = PhxQueueError("rolled_back", f"{problem}: do not commit or roll back inside work")

    def _is_stopped(self) -> bool:
        """Work that was told to stop may have returned early. After an ack, no delivery would repeat it."""
        has_timed_out = self._step is not None and self._step.timeout is not None
        return self._lease.action != "ack" and (has_timed_out or self._lease.abort_reason is not None)

    def _fail(self, error: PhxQueueError) -> PhxQueueError:
        self._outcome.error = error
        return error

    def _lost_error(self) -> PhxQueueError:
        problem = f"the transaction of {self._statement.label} has failed or ended inside its work"
        remedy = "do not commit or roll back there, and catch a database error only around a savepoint"
        return PhxQueueError("rolled_back", f"{problem}: {remedy}")
