"""Tells the server when each step began, so that a redrive keeps the steps that ran beside the named one."""

from typing import NamedTuple

from .calls import StepCall
from .journal import Journal


class _Start(NamedTuple):
    """What the handler had got when it made a call."""

    replayed_end: int
    new_entries: int
    failures: int


class StepStarts:
    """A handler gets new outcomes in the order that they have in the journal, so their number gives an index.

    The scheduler's lock guards this object.
    """

    def __init__(self, journal: Journal) -> None:
        self._finished = journal.finished
        self._earlier_entries = len(journal.finished)
        self._starts: dict[StepCall, _Start] = {}
        # The steps whose final failures the handler has got. Such a failure takes its place only once it is recorded.
        self._failures: list[str] = []
        # The index after that of the last entry of an earlier run that the handler has got.
        self._replayed_end = 0
        self._new_entries = 0

    def note_call(self, call: StepCall) -> None:
        """Notes that a call begins."""
        if call.name not in self._finished:
            self._starts[call] = _Start(self._replayed_end, self._new_entries, len(self._failures))
        # A step depends on the steps inside it. The server knows that only of the outermost one, and does not know it
        # of an action that calls steps from further threads.
        if call.scope.call is not None and call.scope.call.is_nested:
            self.forget(call.scope.call)
        if call.is_foreign:
            for other in [each for each in self._starts if each.action is not None and not each.is_foreign]:
                self.forget(other)

    def forget(self, call: StepCall) -> None:
        """Leaves the start of a call to the server."""
        self._starts.pop(call, None)

    def note_entry(self, call: StepCall, *, is_new: bool) -> None:
        """Notes that the entry of a call has its turn."""
        if is_new:
            self._new_entries += 1
        else:
            self._replayed_end = max(self._replayed_end, self._finished[call.name][0] + 1)

    def note_failure(self, call: StepCall) -> None:
        """Notes that a caller gets a final failure that is not recorded yet."""
        self._failures.append(call.name)

    def index_of(self, call: StepCall) -> int | None:
        """Returns the field `start_index` of a call's request, or None if the server's default is right."""
        if (start := self._starts.get(call)) is None:
            return None
        added = start.new_entries + len({name for name in self._failures[: start.failures] if name in self._finished})
        index = self._earlier_entries + added if added else start.replayed_end
        may_be_overtaken = len(self._starts) > 1 or call.is_foreign
        return min(index, len(self._finished)) if may_be_overtaken or index < len(self._finished) else None
