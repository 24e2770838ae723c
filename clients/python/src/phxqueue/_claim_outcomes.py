"""Remembers the claims that have lost their work, because a handler or a step may catch their errors."""

from collections.abc import Callable
from dataclasses import dataclass

from ._errors import PhxQueueError

# No claim has this name.
_FATAL = "\0"


@dataclass
class ClaimOutcome:
    """The state of one claim. Its error stays until a later call of that claim succeeds."""

    error: PhxQueueError | None = None
    # Set while the claim waits for the commit of a transaction that may be implicit.
    missing_commit: PhxQueueError | None = None
    # A strict client sets this for a claim in the caller's transaction. It gives an error until that has committed.
    find_open_claim: Callable[[], PhxQueueError | None] | None = None
    # Whether a call of the claim has returned without an error.
    has_returned: bool = False
    # Whether one of those has skipped its work unreported. It may have overtaken the call whose row it has found.
    has_skipped: bool = False

    def find_error(self) -> PhxQueueError | None:
        """Returns the reason why the handler or the step must not succeed."""
        return self.error or self.missing_commit or (self.find_open_claim() if self.find_open_claim else None)


class ClaimOutcomes(dict[str, ClaimOutcome]):
    """The claims of a handler or of one attempt of a step, by name."""

    __slots__ = ()

    def errors(self) -> list[PhxQueueError]:
        """Lists the errors because of which the handler or the step must not succeed."""
        return [error for each in self.copy().values() if (error := each.find_error()) is not None]

    def failures(self) -> list[PhxQueueError]:
        """Lists those of the errors that no commit can resolve."""
        return [each.error for each in self.copy().values() if each.error is not None]

    def note_fatal_error(self, error: PhxQueueError) -> None:
        """Makes the message a dead letter, even if its handler catches the error or raises another one."""
        self.setdefault(_FATAL, ClaimOutcome(error))

    def find_fatal_error(self) -> PhxQueueError | None:
        """Returns the first error of `note_fatal_error`."""
        return self[_FATAL].error if _FATAL in self else None

    def allow_rollback(self) -> None:
        """Expects no commit, because a handler may let an error of its work roll back all claims, and then catch it."""
        for each in self.copy().values():
            each.missing_commit = None

    def check(self) -> None:
        """Raises the first of those errors."""
        if errors := self.errors():
            raise errors[0]


def note_own_transaction(error: PhxQueueError) -> None:
    """Marks the error of a claim that had a transaction to itself, whose rollback thus undoes no recorded step."""
    vars(error)["_has_own_transaction"] = True


def has_own_transaction(error: PhxQueueError) -> bool:
    """Whether `note_own_transaction` has marked this error."""
    return "_has_own_transaction" in vars(error)
