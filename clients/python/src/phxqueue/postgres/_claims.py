"""The arguments of the SQL function `phxqueue.claim`. They equal those of the Node.js SDK, which shares the rows."""

import functools
import itertools
import json
from typing import Any

from .._errors import PhxQueueError, argument_error, mistake
from .._identity import step_inbox_id
from .._options import read_integer
from .._workflows.workflow import last_claimed
from .._working.message import BaseMessage
from ._statements import ADD_MARKER, IN_TEST, Statement

_KEEP_MS_MAX = 3_660 * 24 * 3_600_000
_NAME_BYTES_MAX = 256
_CLAIM = "phxqueue.claim(%(queue)s, %(group)s, %(inbox_id)s, %(name)s, %(keep_ms)s, %(step)s)"
_WITH_WORK = f"select {IN_TEST}, {ADD_MARKER} as markers where {_CLAIM}"
_WITHOUT_WORK = f"select {IN_TEST}, length({ADD_MARKER}) where {_CLAIM}"
_numbers = itertools.count()


def begin_claim(message: BaseMessage[Any], name: str | None, keep_ms: object, *, has_work: bool = False) -> Statement:
    """Checks the arguments of a claim, notes it in the message, and returns its statement."""
    if not isinstance(message, BaseMessage):
        raise argument_error(f"claim needs a message that a worker or receive has delivered, not {message!r}")
    if name is not None and (not isinstance(name, str) or "\0" in name or len(name.encode()) > _NAME_BYTES_MAX):
        raise argument_error(f"the name of a claim must be a text of up to {_NAME_BYTES_MAX} bytes, not {name!r}")
    lease = message._lease
    marker = f"<{next(_numbers)}>"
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
        version = workflow.journal.version_of(step)
        return json.dumps(step, ensure_ascii=False)[1:-1] + (f"\n{version}" if version else "")
    if workflow.is_in_action and not name:
        # The threads of two steps would share a claim, and the second would skip its work.
        remedy = "use asyncio.to_thread or contextvars.copy_context, or give the claim a name"
        raise mistake(argument_error(f"claim cannot tell for which step this thread works: {remedy}"))
    return None
