"""What the claims with and without `work` share.

The arguments of the SQL function `phxqueue.claim` equal those of the Node.js SDK, which shares the rows.
"""

import contextlib
import functools
import json
import re
import secrets
from collections.abc import Generator
from typing import Any

from .._claim_outcomes import ClaimOutcome
from .._errors import PhxQueueError, argument_error, mistake, refuse_or_warn
from .._identity import step_inbox_id
from .._options import read_integer
from .._workflows.workflow import last_claimed
from .._working.message import BaseMessage
from ._statements import ADD_MARKER, IN_TEST, Statement, sqlstate_of

_KEEP_MS_MAX = 3_660 * 24 * 3_600_000
_NAME_BYTES_MAX = 256
_CLAIM = "phxqueue.claim(%(queue)s, %(group)s, %(inbox_id)s, %(name)s, %(keep_ms)s, %(step)s)"
# CASE sets the marker before the function reads it.
_MARKED_CLAIM = f"case when set_config('phxqueue.marker', %(marker)s, true) is not null then {_CLAIM} end"
_WITH_WORK = f"select {IN_TEST}, {ADD_MARKER} as markers, txid_current() where {_MARKED_CLAIM}"
_WITHOUT_WORK = f"select {IN_TEST}, length({ADD_MARKER}) where {_CLAIM}"
_MARKER_BYTES = 12
GIVE_NAMES = "give each claim its own name"
# The SQLSTATE and the text with which the function refuses the row of an unfinished claim.
_UNFINISHED_CODE = "55000"
_UNFINISHED_TEXT = re.compile(r"phxqueue\.claim: (an earlier handler of this message ran COMMIT itself.*)")


class Claim:
    """One call of `claim`. `WorkClaim` explains the terms."""

    def __init__(self, message: BaseMessage[Any], name: str | None, keep_ms: object, *, has_work: bool) -> None:
        self.statement = _begin_claim(message, name, keep_ms, has_work=has_work)
        self._message = message
        self._is_strict = message._session.is_strict
        workflow = message._workflow
        self._step = workflow.note_claim() if workflow is not None and workflow.current_step is not None else None
        self._outcomes = message._claims if self._step is None else self._step.claims
        self._outcome = self._outcomes.setdefault(name or "", ClaimOutcome())

    @contextlib.contextmanager
    def recording(self) -> Generator[None]:
        """Encloses the claim's statement. If that finds an unfinished claim, the message becomes a dead letter."""
        try:
            yield
        except Exception as cause:
            found = _UNFINISHED_TEXT.search(str(cause)) if sqlstate_of(cause) == _UNFINISHED_CODE else None
            if found is None:
                raise
            problem = f"{self.statement.label} has committed half-way: {found[1]}"
            error = mistake(PhxQueueError("partly_committed", problem))
            self._message._claims.note_fatal_error(self._fail(error))
            raise error from cause

    def conclude(self, is_new: bool, *, is_nested: bool = False) -> bool:
        """Returns the call's answer, unless two calls have shared a row, so that one has skipped its work."""
        if self._outcome.has_skipped or (not is_new and (self._outcome.has_returned or is_nested)):
            problem = f"{self.statement.label} is called again, and skips its work"
            try:
                refuse_or_warn(self._is_strict, f"{problem}: {GIVE_NAMES}", once=False)
            except PhxQueueError as error:
                self._fail(error)
                raise
        else:
            self._outcome.has_skipped = not is_new
        self._outcome.has_returned = True
        return is_new

    def _fail(self, error: PhxQueueError) -> PhxQueueError:
        """Stores an error in the outcome, and returns it."""
        self._outcome.error = error
        return error


class ClaimWithoutWork(Claim):
    """One call of the deprecated form, which a strict client refuses."""

    def __init__(self, message: BaseMessage[Any], name: str | None, keep_ms: object) -> None:
        super().__init__(message, name, keep_ms, has_work=False)
        if self._is_strict:
            raise self._fail(argument_error(f"{self.statement.label} has no work: pass its writes as work"))


def _begin_claim(message: BaseMessage[Any], name: str | None, keep_ms: object, *, has_work: bool) -> Statement:
    """Checks the arguments of a claim, notes it in the message, and returns its statement."""
    if not isinstance(message, BaseMessage):
        raise argument_error(f"claim needs a message that a worker or receive has delivered, not {message!r}")
    if name is not None and (not isinstance(name, str) or "\0" in name or len(name.encode()) > _NAME_BYTES_MAX):
        raise argument_error(f"the name of a claim must be a text of up to {_NAME_BYTES_MAX} bytes, not {name!r}")
    lease = message._lease
    marker = f"<{secrets.token_hex(_MARKER_BYTES)}>"
    step = _find_step(message, name)
    values: dict[str, object] = {
        "queue": message.queue,
        "group": message.group,
        "inbox_id": message.inbox_id if step is None else step_inbox_id(lease.json),
        "name": name,
        "keep_ms": None if keep_ms is None else read_integer("keep_ms", keep_ms, 1, _KEEP_MS_MAX),
        "step": step,
        "marker": marker,
    }
    label = f"the claim{f' {name!r}' if name else ''} of message {message.id} in queue {message.queue}"
    text = _WITH_WORK if has_work else _WITHOUT_WORK
    claim = functools.partial(Statement, text, values, needs_transaction=True, label=label, marker=marker)
    # A named claim may stand for a part of the work that is finished.
    if not (has_work or name or lease.is_given_back):
        claim = functools.partial(claim, is_given_back=lambda: lease.is_given_back)
    if message._workflow is None or not message._workflow.is_in_action:
        lease.has_claim = True
        last_claimed.set(message)
        return claim(open_claims=lease.open_claims)
    scope = message._workflow.note_claim()
    return claim(open_claims=scope.open_claims, transactions=scope.transactions)


def given_back_error(claim: Statement) -> PhxQueueError:
    """The error of a claim that would make the next delivery skip unfinished work."""
    return PhxQueueError(
        "rolled_back", f"{claim.label} is rolled back, because the message was given back or timed out"
    )


def _find_step(message: BaseMessage[Any], name: str | None) -> str | None:
    """Each version of a step has its own row."""
    if (workflow := message._workflow) is None:
        return None
    if (step := workflow.current_step) is not None:
        version = workflow.journal.revision_of(step)
        return json.dumps(step, ensure_ascii=False)[1:-1] + (f"\n{version}" if version else "")
    if workflow.is_in_action and not name:
        # The threads of two steps would share a claim, and the second would skip its work.
        remedy = "use asyncio.to_thread or contextvars.copy_context, or give the claim a name"
        raise mistake(argument_error(f"claim cannot tell for which step this thread works: {remedy}"))
    return None
