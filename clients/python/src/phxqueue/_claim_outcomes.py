"""Remembers the claims that have lost their work, because a handler or a step may catch their errors."""

from dataclasses import dataclass

from ._errors import PhxQueueError


@dataclass
class ClaimOutcome:
    """The state of one claim with `work`. Its error stays until a later call of that claim succeeds."""

    error: PhxQueueError | None = None
    # Set while the claim waits for the commit of a transaction that may be implicit.
    missing_commit: PhxQueueError | None = None


class ClaimOutcomes(dict[str, ClaimOutcome]):
    """The claims of a handler or of one attempt of a step, by name."""

    __slots__ = ()

    def errors(self) -> list[PhxQueueError]:
        """Lists the errors because of which the handler or the step must not succeed."""
        return [error for each in self.copy().values() if (error := each.error or each.missing_commit) is not None]

    def failures(self) -> list[PhxQueueError]:
        """Lists those of the errors that no commit can resolve."""
        return [each.error for each in self.copy().values() if each.error is not None]

    def allow_rollback(self) -> None:
        """Expects no commit, because a handler may let an error of its work roll back all claims, and then catch it."""
        for each in self.copy().values():
            each.missing_commit = None

    def check(self) -> None:
        """Raises the first of those errors."""
        if errors := self.errors():
            raise errors[0]
