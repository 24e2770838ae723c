"""The claim with `work`: runs a message's work once, in one transaction with its claim, for every database library.

In the normal case, the call opens a block, inserts the claim into the inbox's table, calls `work`, confirms that the
transaction can still commit, closes the block, and returns True. A later delivery finds the claim, and returns False
without calling `work`. The rest of this file keeps a claim from committing without all of its work, and a message from
being acknowledged after its writes were lost. The exception is an error of `work` itself: a handler that catches it, as
for a declined payment, has chosen to finish the message without those writes.

Terms:

- The *block* is a new transaction if the caller's handle is idle, and closing it commits. If the caller has a
  transaction open, the block is a savepoint, and the caller commits. An exception that leaves the block rolls it back.
- A *marker* is a unique text that a new claim appends to a setting of its transaction. A rollback that removes the
  claim also removes its marker, and a failed query makes the setting unreadable. A claim thus stands if its marker
  can be found.
- A transaction is *implicit* if the library has begun it for a statement, as SQLAlchemy does. The caller may then
  forget to commit it.
- A message is *given back* once its handler has called `nack`, `release` or `postpone`.
- Work is *stopped* once its lease is lost or its time limit has passed, unless the message is acknowledged already.
- The *outcome* of a claim is kept by its name, in the running workflow step or else in the message. An error in the
  outcome fails that step or prevents the ack, even if the handler catches the exception. A later call of the same
  claim that succeeds removes the error. The outcome's `missing_commit` has the same effect as an error, until a
  transaction that may be implicit has committed.

    From         To           When
    starting     working      The block is open, and the claim is new.
    starting     closing      The block is open, and the inbox has the claim already.
    working      confirming   `work` has returned.
    confirming   closing      The checks of `_confirm` have passed.
    closing      (returned)   The block has committed, or has released its savepoint.
    any state    (raised)     A statement, a check or `work` has raised. The caller gets that exception.

The state in which an exception occurs decides whether the outcome gets an error:

    starting     Yes.
    working      No. But if the block swallows the exception, as psycopg's does with `Rollback`, the call raises
                 `rolled_back`, and the outcome gets that.
    confirming   Yes. `_confirm` stores the error before it raises it.
    closing      Yes, except for invalid data or a violated constraint. An ORM may delay a write of the work until the
                 commit, so such an error counts as one of the work.

Any other `BaseException`, such as the cancellation of a task, rolls the block back and leaves the outcome as it is.
"""

import contextlib
import dataclasses
import weakref
from collections.abc import Callable, Coroutine
from typing import Any, Literal, Protocol

from .._claim_outcomes import ClaimOutcome
from .._errors import PhxQueueError, argument_error
from .._working.message import BaseMessage
from .._working.runners import await_call, block_on_call
from ._claims import begin_claim, given_back_error
from ._statements import FIND_MARKER, Statement, sqlstate_of

_State = Literal["starting", "working", "confirming", "closing"]

# The SQLSTATE classes with which PostgreSQL refuses a write: invalid data, and violated constraints.
_REFUSED_WRITES = ("22", "23")

# The outcomes of the claims that have succeeded in a caller's transaction, where a later claim can still undo them.
# An entry lasts for as long as its message exists.
_outcomes_by_marker: weakref.WeakValueDictionary[str, ClaimOutcome] = weakref.WeakValueDictionary()

NO_WORK: Any = object()
"""The default of `work`. It is not None, which is what `work=book()` passes by mistake."""


class Block(Protocol):
    """The transaction or savepoint around a claim and its work. With a blocking library, no method yields."""

    is_async: bool
    # This is normally None. `begin` sets it if the caller's transaction may be an implicit one. It adds a listener
    # for that transaction's commit.
    on_commit: Callable[[Callable[[], None]], None] | None

    async def begin(self, stack: contextlib.AsyncExitStack) -> bool:
        """Begins a block that ends with the stack. Returns whether it is a savepoint in the caller's transaction."""

    async def fetch(self, statement: Statement) -> Any:
        """Returns the first row of a statement, or None."""


@dataclasses.dataclass(frozen=True)
class _NewClaim:
    """What the statement of a claim reports if the inbox did not have that claim."""

    # Whether the PostgreSQL setting `phxqueue.in_test` is on. An application's test sets it if it will roll back.
    is_in_test: bool
    # The markers of the claims that were in the transaction before this one, oldest first.
    earlier_markers: list[str]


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
        self._state: _State = "starting"
        self._work = work
        self._lease = message._lease
        # The message refuses an ack while this list has a claim whose work is not stopped.
        self._running_claims = message._running_claims
        workflow = message._workflow
        self._step = workflow.note_claim() if workflow is not None and workflow.current_step is not None else None
        self._outcomes = message._claims if self._step is None else self._step.claims
        self._outcome = self._outcomes.setdefault(name or "", ClaimOutcome())
        self._errors_at_start = self._outcomes.failures()
        # A claim normally rolls back if its message is given back or its work is stopped. A named claim ignores either
        # if it has happened before the call, because the hook for dead letters runs then, and may claim a refund.
        self._ignores_give_back = bool(name) and self._lease.is_given_back
        self._ignores_stop = bool(name) and self._is_stopped()

    def run_blocking(self, block: Block) -> bool:
        """Like `run`, for a blocking library. Its block never yields, so the coroutine ends in its first step."""
        try:
            self.run(block).send(None)
        except StopIteration as end:
            return bool(end.value)
        raise AssertionError("a blocking claim has yielded")

    async def run(self, block: Block) -> bool:
        """Claims the message and runs the work. Returns False if the message is claimed already."""
        new_claim: _NewClaim | None = None
        self._running_claims.append(self._is_stopped)
        try:
            async with contextlib.AsyncExitStack() as stack:
                is_savepoint = await block.begin(stack)
                new_claim = await self._record(block)
                if new_claim is not None:
                    self._state = "working"
                    await self._call_work(block)
                    self._state = "confirming"
                    await self._confirm(block, is_savepoint)
                self._state = "closing"
            if self._state != "closing":
                # The block has swallowed an exception, and has rolled back.
                raise self._fail(self._lost_error())
        except Exception as error:
            self._note_exception(error)
            if new_claim is not None:
                await self._fail_undone_claims(block, new_claim.earlier_markers)
            raise
        finally:
            self._running_claims.remove(self._is_stopped)
        self._note_success(block, is_savepoint, new_claim)
        return new_claim is not None

    async def _record(self, block: Block) -> _NewClaim | None:
        """Inserts the claim and adds its marker. Returns None if the inbox has the claim already."""
        # `needs_transaction` would start a watch on the commit, which can wait until `_confirm` has checked the work.
        row = await block.fetch(dataclasses.replace(self._statement, needs_transaction=False))
        # The row has `phxqueue.in_test` and the transaction's markers, of which this claim's is the last.
        return None if row is None else _NewClaim(is_in_test=bool(row[0]), earlier_markers=row[1].split()[:-1])

    async def _call_work(self, block: Block) -> None:
        if block.is_async:
            await await_call(self._work)
        else:
            block_on_call(self._work)

    async def _confirm(self, block: Block, is_savepoint: bool) -> None:
        """Raises unless the writes of the finished work can commit together with the claim."""
        # A handler that gives its message back expects the next delivery to run the work.
        if self._lease.is_given_back and not self._ignores_give_back:
            problem = f"the message is given back, so {self._statement.label} must roll back"
            raise self._fail(PhxQueueError("suspended", problem))
        # Work that is stopped may have returned before it was finished. A request to abort the message does not count
        # here: no delivery follows it, so work that returns must commit.
        if self._is_stopped() and not self._ignores_stop:
            raise self._fail(given_back_error(self._statement))
        # Another claim of this step or message may have failed inside the work. If this one committed, the next
        # delivery would skip the work, and so never repeat the inner claim.
        for error in self._outcomes.failures():
            if error not in self._errors_at_start:
                raise self._fail(error)
        # The caller's transaction goes on after a savepoint. With `needs_transaction`, the library starts to watch the
        # commit of that transaction, as it does for a claim without `work`.
        values: dict[str, object] = {"marker": self._statement.marker}
        find = dataclasses.replace(self._statement, text=FIND_MARKER, values=values, needs_transaction=is_savepoint)
        try:
            row = await block.fetch(find)
        except Exception as cause:
            raise self._fail(self._lost_error()) from cause
        if row is None:
            raise self._fail(self._lost_error())

    def _note_success(self, block: Block, is_savepoint: bool, new_claim: _NewClaim | None) -> None:
        """Updates the outcome after the block has closed."""
        self._outcome.error = None
        if not is_savepoint:
            self._note_commit()
            return
        # Normally the caller's own block commits. If its transaction may be implicit, the ack of a new claim needs
        # proof of the commit, except in an application's test.
        if block.on_commit is not None:
            block.on_commit(self._note_commit)
            if new_claim is not None and not new_claim.is_in_test:
                problem = f"the transaction of {self._statement.label} has not committed: commit it before you return"
                self._outcome.missing_commit = PhxQueueError("invalid_argument", problem)
        _outcomes_by_marker[self._statement.marker] = self._outcome

    def _note_commit(self) -> None:
        self._outcome.missing_commit = None

    def _note_exception(self, error: Exception) -> None:
        """Updates the outcome by the second table at the top of this file."""
        is_refused_write = self._state == "closing" and (sqlstate_of(error) or "").startswith(_REFUSED_WRITES)
        if self._state in ("working", "confirming") or is_refused_write:
            # This stores no error, but `_confirm` has stored its own. The handler may let the exception roll back its
            # whole transaction and then catch it, so this clears each `missing_commit` of the step or message.
            self._outcomes.allow_rollback()
        else:
            self._fail(PhxQueueError("rolled_back", f"{self._statement.label} has failed: {error}"))

    async def _fail_undone_claims(self, block: Block, earlier_markers: list[str]) -> None:
        """Gives an error to the earlier claims of the transaction, as in a batch, if this failed call has undone them.

        Normally only this claim's savepoint is rolled back, and the marker of the claim before it is still there. That
        marker is missing or unreadable if the work has ended the caller's whole transaction.
        """
        if not earlier_markers:
            return
        with contextlib.suppress(Exception):
            if await block.fetch(Statement(FIND_MARKER, {"marker": earlier_markers[-1]})) is not None:
                return
        problem = f"the work of {self._statement.label} has ended a transaction that had other claims"
        for outcome in filter(None, map(_outcomes_by_marker.get, earlier_markers)):
            outcome.error = PhxQueueError("rolled_back", f"{problem}: do not commit or roll back inside work")

    def _is_stopped(self) -> bool:
        """Whether the work has been told to stop. That does not count after an ack, which no delivery follows."""
        has_timed_out = self._step is not None and self._step.timeout is not None
        return self._lease.action != "ack" and (has_timed_out or self._lease.abort_reason is not None)

    def _fail(self, error: PhxQueueError) -> PhxQueueError:
        """Stores an error in the outcome, and returns it."""
        self._outcome.error = error
        return error

    def _lost_error(self) -> PhxQueueError:
        problem = f"the transaction of {self._statement.label} has failed or ended inside its work"
        remedy = "do not commit or roll back there, and catch a database error only around a savepoint"
        return PhxQueueError("rolled_back", f"{problem}: {remedy}")
