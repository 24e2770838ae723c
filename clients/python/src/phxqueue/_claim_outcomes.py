"""Remembers the claims that have lost their work, because a handler or a step may catch their errors."""

from dataclasses import dataclass

from ._errors import PhxQueueError


@dataclass
class ClaimOutcome:
    """The state of one claim with `work`. Its error stays until a later call of that claim succeeds."""

    error: PhxQueueError | None = None


class ClaimOutcomes(dict[str, ClaimOutcome]):
    """The claims of a handler or of one attempt of a step, by name."""

    def errors(self) -> list[PhxQueueError]:
        """Lists the errors because of which the handler or the step must not succeed."""
        return [each.error for each in self.copy().values() if each.error is not None]

    def check(self) -> None:
        """Raises the first of those errors."""
        if errors := self.errors():
            raise errors[0]
