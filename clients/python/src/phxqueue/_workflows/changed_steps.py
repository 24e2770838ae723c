"""Keeps a worker from repeating the effect of a step that a deployment has renamed or moved.

It also keeps an `except` clause from taking another branch because its copy of an error lacks a value.
"""

import math
from collections.abc import Container
from dataclasses import dataclass

from .._errors import PhxQueueError, mistake
from .._json import Json
from .calls import OWN_PREFIX, StepCall
from .journal import Journal

SKIPPED_STEP_WAIT_S = 1
"""How long an action waits for the call of an earlier step, which another branch may make after some I/O."""

SKIPPED_STEP_DOUBLINGS_MAX = 3
"""That time doubles with each attempt this often, so that a slow branch of an unchanged handler gets through."""

THREADS_NOTE = f"{OWN_PREFIX}threads"
"""The entry of a journal in which a step of a thread may lie inside another one, although it is not marked so."""


@dataclass
class SkippedStep:
    """A step that an earlier run has called, and this one has not."""

    name: str
    # Whether the wait for its call has begun.
    is_awaited: bool = False
    # Set if the copy of an error may be the reason.
    divergence: PhxQueueError | None = None

    def to_error(self, call: StepCall) -> PhxQueueError:
        """The error of a run that would start the action of `call` instead."""
        if self.divergence is not None:
            return self.divergence
        problem = f'{call.label} would start, but the handler has not called step "{self.name}" of an earlier run'
        remedy = "to rename, insert or remove a step, raise the worker's option version, and branch on step.version"
        return PhxQueueError("steps_changed", f"{problem}: {remedy}")

    def list_marks(self, error: PhxQueueError) -> list[tuple[str, Json]]:
        """Leaves the journal as it is, because a worker with the earlier code can still continue it."""
        return []


class EarlierSteps:
    """The steps that the handler itself has called in earlier runs, and has yet to call in this one."""

    def __init__(self, journal: Journal, called: Container[str]) -> None:
        recorded = [entry for _, entry in journal.finished.values() if not entry.get("nested")]
        unfinished = _list_unfinished(journal)
        expected = [name for name, version in unfinished if version >= journal.worker_version]
        if (note := journal.finished.get(THREADS_NOTE)) is not None:
            checked = [entry for entry in recorded if journal.finished[entry["name"]][0] < note[0]]
        else:
            checked = recorded
        alone = [entry["name"] for entry in checked if not entry.get("concurrent")]
        self._all = _to_stack([*(entry["name"] for entry in recorded), *journal.begun])
        self._expected = _to_stack([*alone, *expected])
        self._concurrent = _to_stack([entry["name"] for entry in checked if entry.get("concurrent")])
        self._waits = _to_stack(journal.waits)
        # The step and the field of the handler's first read of a value that a recorded error lacks.
        self._omitted_read: tuple[str, str] | None = None
        self._unfinished = {name for name, _ in unfinished}
        self._undoable = journal.begun if journal.has_pending_undos else []
        self._called = called
        self._skipped: SkippedStep | None = None

    def note_omitted_read(self, step: str, field: str) -> None:
        """Notes that the handler has read a value which its copy of a step's error lacks."""
        self._omitted_read = self._omitted_read or (step, field)

    def find_uncalled(self) -> str | None:
        """Returns the oldest of these steps, including those that ran beside others."""
        return self._find_oldest(self._all)

    def find_skipped(self, call: StepCall) -> SkippedStep | None:
        """Returns the step for which the action of a call must wait. One that has started before is not new."""
        if (name := self._find_missing()) is None or call.name in self._unfinished:
            return None
        if self._skipped is None or self._skipped.name != name:
            self._skipped = SkippedStep(name)
        self._skipped.divergence = self.find_divergence()
        return self._skipped

    def find_skipped_undo(self) -> str | None:
        """Returns a step that an abort would undo, and that the handler has not called."""
        uncalled = (name for name in self._undoable if name not in self._called)
        return next((name for name in uncalled if name in self._expected or name in self._concurrent), None)

    def find_divergence(self) -> PhxQueueError | None:
        """Returns the error of a handler that has read such a value, and has left out a call."""
        if self._omitted_read is None or (earlier := self._find_missing()) is None:
            return None
        step, field = self._omitted_read
        cause = f'the handler has read "{field}" of the error of step "{step}", which the journal does not keep'
        problem = f'{cause}, and has not called step "{earlier}" of an earlier run'
        remedy = "branch on the error's class or code, or catch it inside the step, and then redrive the message"
        return mistake(PhxQueueError("workflow_diverged", f"{problem}: {remedy}"))

    def _find_missing(self) -> str | None:
        """Returns a call that must precede any new action.

        Concurrent steps count only on the way to an open wait, because an unchanged handler may otherwise call them
        late. A wait may be removed, unless an error's copy can be the reason.
        """
        step, concurrent, wait = map(self._find_oldest, (self._expected, self._concurrent, self._waits))
        if self._omitted_read is not None:
            return step or concurrent or wait
        return step if wait is None else step or concurrent

    def _find_oldest(self, names: list[str]) -> str | None:
        while names and names[-1] in self._called:
            names.pop()
        return names[-1] if names else None


def _to_stack(names: list[str]) -> list[str]:
    """Keeps the handler's own steps, and puts the oldest last."""
    return [name for name in reversed(names) if not name.startswith(OWN_PREFIX)]


def _list_unfinished(journal: Journal) -> list[tuple[str, float]]:
    """Lists the started steps without an outcome, each with the highest version of a worker that must still call it."""
    version = journal.version or 0
    steps: list[tuple[str, float]] = [*journal.started.items()]
    steps += [(name, version) for name in journal.begun if name not in journal.finished]
    for name, entry in journal.unfinished.items():
        if entry["kind"] == "open_invoke":
            # Its child exists, so another name would certainly send a second one.
            steps.append((name, math.inf))
        elif journal.find_final_error(name) is None:
            # A final attempt may belong to a nested step, which the handler reaches only inside an action.
            steps.append((name, version))
    return steps
