"""Finds a step inside a transaction, whose rollback would undo its writes but not its record."""

import importlib
import re
import sys
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from .._errors import PhxQueueError, argument_error, checking_arguments, mistake, refuse_or_warn, warn_of_claims
from .._working.lease import Lease
from .calls import StepCall

# A statement that changes rows or tables, also behind a comment or in a WITH, or that calls the outbox.
WRITE = re.compile(
    r"(?:^|[;()]|\*/)\s*(?:insert|update|delete|merge|replace|truncate|create|alter|drop|call|do)\s|phxqueue\.send",
    re.IGNORECASE | re.MULTILINE,
)


def check_no_transaction(step: str, *, is_strict: bool) -> None:
    """Refuses a step inside `atomic`. A lenient client only warns in a project without the app "phxqueue.django"."""
    if all(is_from_test(block) for each in _connections_in_atomic() for block in each.atomic_blocks):
        return
    problem = "inside transaction.atomic() would stay recorded after a rollback: open the transaction inside the step"
    has_app = any(app.startswith("phxqueue.django") for app in sys.modules["django.conf"].settings.INSTALLED_APPS)
    with checking_arguments():
        refuse_or_warn(is_strict or has_app, f'step "{step}" {problem}', warning=f"a step {problem}")


def check_claims_ended(call: StepCall) -> None:
    """Refuses to record a step while the transaction of one of its claims is open, or has lost its work."""
    if call.action is not None and any(is_open() for is_open in call.action.transactions):
        problem = f"{call.label} has not committed its claim: open and commit the transaction inside the step"
        in_tests = 'In a test that wraps everything in one transaction, run "set local phxqueue.in_test = on" in it'
        raise mistake(argument_error(f"{problem}. {in_tests}"))
    if call.action is not None:
        call.action.claims.check()
    if call.action is not None and call.action.open_claims:
        warn_of_claims(call.action.open_claims, call.label)


def watch_writes(lease: Lease, step: str, action: Callable[[], object]) -> object:
    """Calls the action of a step. If that writes in an enclosing transaction, the lease notes it until the commit."""
    connections = [each for each in _connections_in_atomic() if not any(map(is_from_test, each.atomic_blocks))]
    hook_counts = [len(each.run_on_commit) for each in connections]
    for connection in connections:
        connection.execute_wrappers.append(_mark_write)
    try:
        value = action()
    finally:
        for connection in connections:
            connection.execute_wrappers.remove(_mark_write)
    for connection, count in zip(connections, hook_counts, strict=True):
        # A rollback would drop the action's own hooks too.
        if len(connection.run_on_commit) > count:
            lease.uncommitted.append(writes := _Writes(lease.uncommitted, step, connection))
            connection.on_commit(writes)
            # Django skips the hooks that follow a failed one.
            connection.run_on_commit.insert(0, connection.run_on_commit.pop())
    return value


@dataclass(eq=False)
class _Writes:
    """The writes of one step on one connection. Django calls this object once they have committed."""

    uncommitted: list[Any]
    step: str
    connection: Any

    def __call__(self) -> None:
        self.uncommitted.remove(self)

    def may_commit(self) -> bool:
        return not self.connection.needs_rollback and any(hook[1] is self for hook in self.connection.run_on_commit)

    def explain(self) -> PhxQueueError:
        problem = f'step "{self.step}" is recorded, but its writes have not committed, and a later run would skip it'
        return PhxQueueError("rolled_back", f"{problem}: open the transaction inside the step, and redrive from it")


def _mark_write(execute: Callable[..., object], sql: object, params: object, many: bool, context: Any) -> object:
    """Leaves a hook for a write. Django removes it if the action rolls back to a savepoint of its own."""
    result = execute(sql, params, many, context)
    if not isinstance(sql, str) or WRITE.search(sql):
        context["connection"].on_commit(lambda: None)
    return result


def _connections_in_atomic() -> list[Any]:
    if "django.db.transaction" not in sys.modules:
        return []
    django, conf, db = (importlib.import_module(name) for name in ("django", "django.conf", "django.db"))
    if django.VERSION < (4, 1) or not conf.settings.configured:
        return []
    return [each for each in db.connections.all(initialized_only=True) if each.atomic_blocks]


def is_from_test(block: object) -> bool:
    """Django exempts the blocks of `TestCase` from its own check of `durable` in the same way."""
    return getattr(block, "_from_testcase", False)
