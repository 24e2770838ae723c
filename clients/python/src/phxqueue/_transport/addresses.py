"""Chooses among the addresses of one host name, which may belong to different nodes. It runs on the I/O thread."""

import math

from .http import Found


class Addresses:
    """A frozen node still accepts connections, so new ones try the address that failed last at the end."""

    def __init__(self) -> None:
        self.known: set[str] = set()
        self.answered_at: dict[str | None, float] = {}
        self.failed_at: dict[str | None, float] = {}

    def arrange(self, found: Found, wanted: str | None) -> Found:
        """Sorts the result of a look-up. The address `wanted` comes first."""
        self.known = {entry[4][0] for entry in found}
        for times in (self.answered_at, self.failed_at):
            for address in times.keys() - self.known:
                del times[address]
        return sorted(found, key=lambda entry: (entry[4][0] != wanted, self.failed_at.get(entry[4][0], -math.inf)))
