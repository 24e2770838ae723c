"""The claim with `work`: runs a message's work once, in one transaction with its claim, for every database library.

In the normal case, the call opens a block, inserts the claim into the inbox's table, calls `work`, confirms that the
transaction can still commit, closes the block, and returns True. A later delivery finds the claim, and returns False
without calling `work`. The rest of this file keeps a claim from committing without all of its work, and a message from
being acknowledged after its writes were lost. The exception is an error of `work` itself: a handler that catches it, as
for a declined payment, has chosen to finish the message without those writes.

Terms:

- The *block* is normally a new transaction on a connection from the caller's pool, and closing it commits. An exception
  that leaves the block rolls it back.
- The *older form* takes a connection or a session. If that has a transaction open, the block is a savepoint, and the
  caller commits.
- A *marker* is a random text that a new claim appends to a setting of its transaction. A rollback that removes the
  claim also removes its marker, and a failed query makes the setting unreadable. A claim thus stands if its marker
  can be found. Its row has the marker too, and a trigger marks that row as unfinished if the work commits it.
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
    working      Just if the database cannot confirm that the claim has not committed. But if the block swallows the
                 exception, as psycopg's does with `Rollback`, the call raises `rolled_back`, and the outcome gets that.
    confirming   Yes. But invalid data or a violated constraint in an ORM's flush counts as an error of the work.
    closing      Yes.

Any other `BaseException`, such as the cancellation of a task, rolls the block back and gives the outcome an error.

Programs rely on three exceptions for a lenient client in the older form. An error of the work needs no confirmation,
and neither another `BaseException` nor a write that the commit refuses gives the outcome an error. The last of these
also applies to a lenient client in Django, which defers every foreign key.
"""

import contextlib
import contextvars
import dataclasses
import functools
import inspect
import weakref
from abc import ABC, abstractmethod
from collections.abc import Callable, Coroutine
from typing import Any, Literal

from .._claim_outcomes import ClaimOutcome, note_own_transaction
from .._errors import PhxQueueError, argument_error
from .._working.message import BaseMessage
from .._working.runners import Finally, await_call, block_on_call
from ._claims import GIVE_NAMES, Claim, given_back_error
from ._statements import END_WORK, FIND_MARKER, FIND_UNCOMMITTED, FINISH_CLAIM, Statement, sqlstate_of

_State = Literal["starting", "working", "confirming", "closing"]

# The SQLSTATE classes with which PostgreSQL refuses a write: invalid data, and violated constraints.
_REFUSED_WRITES = ("22", "23")

# The outcomes of the claims that have succeeded in a caller's transaction, where a later claim can still undo them.
# An entry lasts for as long as its message exists.
_outcomes_by_marker: weakref.WeakValueDictionary[str, ClaimOutcome] = weakref.WeakValueDictionary()

# The claims in whose work the current code runs.
_enclosing: contextvars.ContextVar[tuple["WorkClaim", ...]] = contextvars.ContextVar("phxqueue_claims", default=())

NO_WORK: Any = object()
"""The default of `work`. It is not None, which is what `work=book()` passes by mistake."""


class Block(ABC):
    """The transaction or savepoint around a claim and its work. With a blocking library, no method yields."""

    is_async = False
    # What `work` gets, once the block has begun.
    tx: Any = None
    is_older_form = True
    # Whether a lenient handler may succeed after the commit has refused a write.
    may_ignore_refused_commit = True
    # Whether `work` gets `tx` even if it does not require an argument.
    always_passes_tx = False
    # This is normally None. `begin` sets it if the caller's transaction may be an implicit one. It adds a listener
    # for that transaction's commit.
    on_commit: Callable[[Callable[[], None]], None] | None = None

    @abstractmethod
    async def begin(self, stack: contextlib.AsyncExitStack) -> bool:
        """Begins a block that ends with the stack. Returns whether it is a savepoint in the caller's transaction."""

    @abstractmethod
    async def fetch(self, statement: Statement) -> Any:
        """Returns the first row of a statement, or None."""

    def around_work(self, refuse: Callable[[], PhxQueueError] | None) -> contextlib.AbstractContextManager[object]:
        """Encloses the work. If the library announces a commit there, it fails with the error of `refuse`."""
        return contextlib.nullcontext()

    async def flush(self) -> None:
        """Sends the writes that an ORM has delayed."""
        return None


@dataclasses.dataclass(frozen=True)
class _NewClaim:
    """What the statement of a claim reports if the inbox did not have that claim."""

    # Whether the PostgreSQL setting `phxqueue.in_test` is on. An application's test sets it if it will roll back.
    is_in_test: bool
    # The markers of the claims that were in the transaction before this one, oldest first.
    earlier_markers: list[str]
    # The id of its transaction.
    txid: int


class WorkClaim(Claim):
    """One call of `claim` with `work`."""

    def __init__(
        self, message: BaseMessage[Any], name: str | None, keep_ms: object, work: Callable[..., object]
    ) -> None:
        if not callable(work):
            if isinstance(work, Coroutine):
                work.close()
            raise argument_error(f"work must be a function, not {work!r}: pass it without calling it")
        super().__init__(message, name, keep_ms, has_work=True)
        self._state: _State = "starting"
        self._work = work
        self._lease = message._lease
        # The message refuses an ack while this list has a claim whose work is not stopped.
        self._running_claims = message._running_claims
        # Whether the block is known to be a transaction, and not a savepoint.
        self._has_own_transaction = False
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
        is_intact = True
        self._running_claims.append(self._is_stopped)
        try:
            async with contextlib.AsyncExitStack() as stack:
                is_savepoint = await block.begin(stack)
                self._has_own_transaction = not is_savepoint
                if not is_savepoint and self._is_inside_itself():
                    # The statement would wait for ever for the row that the outer call has locked.
                    raise argument_error(f"{self.statement.label} is called inside its own work: {GIVE_NAMES}")
                new_claim = await self._record(block)
                if new_claim is not None:
                    self._state = "working"
                    await self._call_work(block)
                    self._state = "confirming"
                    is_intact = await self._confirm(block, is_savepoint, new_claim.txid)
                self._state = "closing"
            # The block may have swallowed an exception and rolled back, or have committed the rest of the work.
            if self._state != "closing" or not is_intact:
                self._state = "confirming"
                raise self._fail(self._lost_error())
        except Exception as error:
            await self._note_exception(block, error, new_claim)
            if new_claim is not None:
                await self._fail_undone_claims(block, new_claim.earlier_markers)
            raise
        except BaseException as error:
            if not self._is_lenient(block):
                self._fail_after(error)
            raise
        finally:
            self._running_claims.remove(self._is_stopped)
        self._note_success(block, is_savepoint, new_claim)
        return self.conclude(new_claim is not None, is_nested=self._is_inside_itself())

    async def _record(self, block: Block) -> _NewClaim | None:
        """Inserts the claim and adds its marker. Returns None if the inbox has the claim already."""
        # `needs_transaction` would start a watch on the commit, which can wait until `_confirm` has checked the work.
        with self.recording():
            row = await block.fetch(dataclasses.replace(self.statement, needs_transaction=False))
        if row is None:
            return None
        # The last of the transaction's markers is this claim's.
        return _NewClaim(is_in_test=bool(row[0]), earlier_markers=row[1].split()[:-1], txid=row[2])

    async def _call_work(self, block: Block) -> None:
        takes_tx = block.always_passes_tx or _requires_one_argument(self._work)
        work = functools.partial(self._work, block.tx) if takes_tx else self._work
        token = _enclosing.set((*_enclosing.get(), self))
        refuse = None if self._is_lenient(block) else self._refuse_commit
        with Finally(lambda: _enclosing.reset(token)), block.around_work(refuse):
            if block.is_async:
                await await_call(work)
            else:
                block_on_call(work)

    def _is_inside_itself(self) -> bool:
        return any(each._outcome is self._outcome and each._state == "working" for each in _enclosing.get())

    def _refuse_commit(self) -> PhxQueueError:
        problem = f"the work of {self.statement.label} must not commit, because the claim commits all of it together"
        return self._fail(argument_error(f"{problem}: remove the commit, or call flush instead"))

    async def _confirm(self, block: Block, is_savepoint: bool, txid: int) -> bool:
        """Raises unless the writes of the finished work can commit. Returns False if the work has committed itself."""
        self._check_wanted()
        # The caller's transaction goes on after a savepoint. With `needs_transaction`, the library starts to watch the
        # commit of that transaction, as it does for a claim without `work`.
        values: dict[str, object] = {"marker": self.statement.marker}
        end = dataclasses.replace(self.statement, text=END_WORK, values=values, needs_transaction=is_savepoint)
        row = await self._ask(block, end)
        # After a ROLLBACK in SQL, some drivers would commit a flush at once, without the claim.
        if row is None and await self._ask(block, Statement(FIND_UNCOMMITTED, {"txid": txid})) is not None:
            raise self._fail(self._lost_error())
        await self._flush(block)
        if row is not None and not row[1]:
            return True
        # The work has committed, or SET CONSTRAINTS has fired the trigger. Either way, the row is marked as unfinished.
        verdict = (await self._ask(block, Statement(FINISH_CLAIM, self.statement.values)))[0]
        if verdict == "committed" and is_savepoint:
            # The caller's transaction is gone, so the open one has just the rest of this work.
            await self._ask(block, Statement("commit"))
            raise self._fail(self._lost_error())
        if verdict == "rolled_back":
            raise self._fail(self._lost_error())
        return bool(verdict == "intact")

    def _check_wanted(self) -> None:
        """Raises if something has happened during the work because of which it must not commit."""
        # A handler that gives its message back expects the next delivery to run the work.
        if self._lease.is_given_back and not self._ignores_give_back:
            problem = f"the message is given back, so {self.statement.label} must roll back"
            raise self._fail(PhxQueueError("suspended", problem))
        # Work that is stopped may have returned before it was finished. A request to abort the message does not count
        # here: no delivery follows it, so work that returns must commit.
        if self._is_stopped() and not self._ignores_stop:
            raise self._fail(given_back_error(self.statement))
        # Another claim of this step or message may have failed inside the work. If this one committed, the next
        # delivery would skip the work, and so never repeat the inner claim.
        for error in self._outcomes.failures():
            if error not in self._errors_at_start:
                raise self._fail(error)

    async def _ask(self, block: Block, statement: Statement) -> Any:
        """Runs a statement after the work. If that fails, the claim is lost."""
        try:
            return await block.fetch(statement)
        except Exception as cause:
            raise self._fail(self._lost_error()) from cause

    async def _flush(self, block: Block) -> None:
        try:
            await block.flush()
        except Exception as error:
            if _is_refused_write(error):
                self._state = "working"
            else:
                self._fail_after(error)
            raise

    def _note_success(self, block: Block, is_savepoint: bool, new_claim: _NewClaim | None) -> None:
        """Updates the outcome after the block has closed."""
        self._outcome.error = None
        if not is_savepoint:
            self._note_commit()
            self.statement.open_claims.discard(self.statement.label)
            return
        # Normally the caller's own block commits. If its transaction may be implicit, the ack of a new claim needs
        # proof of the commit, except in an application's test.
        if block.on_commit is not None:
            block.on_commit(self._note_commit)
            if new_claim is not None and not new_claim.is_in_test:
                problem = f"the transaction of {self.statement.label} has not committed: commit it before you return"
                self._outcome.missing_commit = PhxQueueError("invalid_argument", problem)
        if self._is_strict:
            self._outcome.find_open_claim = functools.partial(_find_open_claim, self.statement)
        _outcomes_by_marker[self.statement.marker] = self._outcome

    def _note_commit(self) -> None:
        self._outcome.missing_commit = None

    async def _note_exception(self, block: Block, error: Exception, new_claim: _NewClaim | None) -> None:
        """Updates the outcome by the second table at the top of this file."""
        may_ignore = block.may_ignore_refused_commit and not self._is_strict
        is_ignored = self._state == "closing" and may_ignore and _is_refused_write(error)
        if self._state not in ("working", "confirming") and not is_ignored:
            self._fail_after(error)
            return
        # The handler may let the exception roll back its whole transaction and then catch it, so this clears each
        # `missing_commit` of the step or message. `_confirm` has stored its own error.
        self._outcomes.allow_rollback()
        if self._state == "working" and self._outcome.error is None and not self._is_lenient(block):
            assert new_claim is not None
            # The error is stored first, because the query may be cancelled.
            problem = f"the work of {self.statement.label} has failed, and may have committed before: {error}"
            self._fail(PhxQueueError("rolled_back", problem))
            if await _is_uncommitted(block, new_claim.txid):
                self._outcome.error = None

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
        problem = f"the work of {self.statement.label} has ended a transaction that had other claims"
        for outcome in filter(None, map(_outcomes_by_marker.get, earlier_markers)):
            outcome.error = PhxQueueError("rolled_back", f"{problem}: do not commit or roll back inside work")

    def _is_stopped(self) -> bool:
        """Whether the work has been told to stop. That does not count after an ack, which no delivery follows."""
        has_timed_out = self._step is not None and self._step.timeout is not None
        return self._lease.action != "ack" and (has_timed_out or self._lease.abort_reason is not None)

    def _is_lenient(self, block: Block) -> bool:
        return block.is_older_form and not self._is_strict

    def _fail(self, error: PhxQueueError) -> PhxQueueError:
        if self._has_own_transaction:
            note_own_transaction(error)
        return super()._fail(error)

    def _fail_after(self, cause: BaseException) -> None:
        self._fail(PhxQueueError("rolled_back", f"{self.statement.label} has failed: {str(cause) or repr(cause)}"))

    def _lost_error(self) -> PhxQueueError:
        problem = f"the transaction of {self.statement.label} has failed or ended inside its work"
        remedy = "do not commit or roll back there, and catch a database error only around a savepoint"
        return PhxQueueError("rolled_back", f"{problem}: {remedy}")


async def _is_uncommitted(block: Block, txid: int) -> bool:
    """Asks in a new block, because the failed one could not answer. Returns False if the database cannot say."""
    with contextlib.suppress(Exception):
        async with contextlib.AsyncExitStack() as stack:
            await block.begin(stack)
            return await block.fetch(Statement(FIND_UNCOMMITTED, {"txid": txid})) is not None
    return False


def _find_open_claim(claim: Statement) -> PhxQueueError | None:
    if claim.label not in claim.open_claims:
        return None
    remedy = "pass the sessionmaker or the engine to the claim, which then commits"
    return argument_error(f"the transaction of {claim.label} has not committed: {remedy}")


def _is_refused_write(error: Exception) -> bool:
    return (sqlstate_of(error) or "").startswith(_REFUSED_WRITES)


def _requires_one_argument(work: Callable[..., object]) -> bool:
    """A decorator may supply the arguments of its function, so just the outermost signature counts."""
    try:
        parameters = inspect.signature(work, follow_wrapped=False).parameters.values()
    except (TypeError, ValueError):
        # Some built-in functions have no signature.
        return False
    positional = [each for each in parameters if each.kind in (each.POSITIONAL_ONLY, each.POSITIONAL_OR_KEYWORD)]
    return sum(each.default is each.empty for each in positional) == 1
