"""Keeps a run from taking another branch after a recorded failure whose class it could not restore."""

import functools
import hashlib
from dataclasses import dataclass

from .._errors import PhxQueueError, members_of, mistake
from .._json import Json
from .calls import OWN_PREFIX, StepCall
from .changed_steps import EarlierSteps, SkippedStep
from .error_fields import watch_omitted
from .errors import has_lost_class
from .failures import Failure
from .journal import Journal, decode_value

PATIENCE_S = 3
"""How long an action waits for the expected call, which another task may make after some I/O outside steps."""


@dataclass
class Expectation:
    """A call that an earlier run has made after a failure."""

    failed: str
    # The number of failures that the run had seen before this one.
    number: int
    next: str
    # Whether the wait for the call has begun.
    is_awaited: bool = False

    def to_error(self, call: StepCall) -> PhxQueueError:
        """The error of a run that would start the action of `call` instead."""
        earlier = f'after the failure of step "{self.failed}", an earlier run called "{self.next}"'
        problem = f'{earlier}, but this one would start "{call.name}"'
        remedy = "branch on a base class, the code or the attributes of the error, whose class this worker lacks"
        redrive = "A redrive accepts the new path, unless that leaves out a step which has begun"
        return mistake(PhxQueueError("workflow_diverged", f"{problem}: {remedy}. {redrive}"))

    def list_marks(self, error: PhxQueueError) -> list[tuple[str, Json]]:
        """Returns two requests. A redrive drops the first mark. With one, a lost nack would accept the new path too."""
        reported, unaccepted = _marks_of(self.failed)
        record = {"name": "PhxQueueError", "message": error.detail, "code": error.code}
        attempt = {"name": unaccepted, "then": "retry", "final": True, "attempt": 1, "error": record}
        return [("step-failures", attempt), ("steps", {"name": reported})]


class BranchGuard:
    """Compares the handler's calls with the steps of earlier runs, and with the calls that followed their failures."""

    def __init__(self, journal: Journal) -> None:
        self._journal = journal
        self._called: set[str] = set()
        self._expected: list[Expectation] = []
        self._earlier = EarlierSteps(journal, self._called)

    @property
    def has_uncalled_steps(self) -> bool:
        """Whether an earlier run has called a step that this one has not."""
        return self._earlier.find_uncalled() is not None

    def note_call(self, name: str) -> None:
        """Notes a call, whether or not it is recorded."""
        self._called.add(name)

    def note_failure(self, failure: Failure, number: int) -> None:
        """Notes that a caller gets an error."""
        failed, finished = failure.call.name, self._journal.finished
        if self._kind_of(failed) != "failure":
            return
        record = decode_value(finished[failed][1]["value"])
        copies = [(failure.error, record), *zip(members_of(failure.error), record.get("members", []), strict=False)]
        for copy, each in copies:
            watch_omitted(copy, each.get("fields"), functools.partial(self._earlier.note_omitted_read, failed))
        following = record.get("next") if has_lost_class(failure.error) else None
        # The call may have been the reaction to another failure, whose record a crash has prevented.
        if following is None or self._kind_of(following.get("after", failed)) not in ("failure", "invoke"):
            return
        reported, unaccepted = _marks_of(failed)
        if reported not in finished or unaccepted in self._journal.unfinished:
            self._expected.append(Expectation(failed, number, following["step"]))

    def find_before(self, call: StepCall) -> Expectation | SkippedStep | None:
        """Returns the missing call that keeps the action of a call from starting."""
        if call.kind == "continue" and self.find_divergence():
            return self._earlier.find_skipped(call)
        if call.perform is None or call.is_nested or call.name.startswith(OWN_PREFIX):
            return None
        if not self._expected:
            return self._earlier.find_skipped(call)
        self._expected = [each for each in self._expected if each.next not in self._called]
        expected = next((each for each in self._expected if each.number < call.earlier_failures), None)
        return expected or self._earlier.find_skipped(call)

    def find_divergence(self) -> PhxQueueError | None:
        """Returns the error of a handler that has left out a call after it has read a value which a record lacks."""
        return self._earlier.find_divergence()

    def find_skipped_undo(self) -> str | None:
        """Returns a step that an abort would undo, and that the handler has not called."""
        return self._earlier.find_skipped_undo()

    def _kind_of(self, name: str) -> str | None:
        found = self._journal.finished.get(name)
        return None if found is None else str(found[1]["kind"])


def _marks_of(failed: str) -> tuple[str, str]:
    suffix = hashlib.sha256(failed.encode()).hexdigest()[:13]
    return f"phxqueue:diverged:{suffix}", f"phxqueue:awaits-redrive:{suffix}"
