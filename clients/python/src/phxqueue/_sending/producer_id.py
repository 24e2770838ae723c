"""The id under which a sender numbers its messages.

Copies of a process that start from one memory snapshot must not share it, or the server would drop the send of one copy
as a repetition of the other's. A process gets no notice of a restore, so its clocks have to tell.
"""

import time
import uuid

from .._io import now

# A process whose two clocks have moved apart by more than this may have been restored.
_CLOCK_JUMP_S = 1
# So may one that has been quiet for this long. A shorter time would fill the server's table of producers.
_QUIET_S = 600


class ProducerId:
    """Gives the same id for as long as nothing suggests a restore."""

    def __init__(self) -> None:
        self._id = ""
        # Both clocks at the latest use.
        self._wall_s = self._monotonic_s = 0.0

    def use(self) -> str:
        """Returns the id for a new request. The retries of a request must keep its id."""
        wall_s, monotonic_s = time.time(), now()
        passed_s = wall_s - self._wall_s
        if not self._id or abs(passed_s - (monotonic_s - self._monotonic_s)) > _CLOCK_JUMP_S or passed_s > _QUIET_S:
            self._id = str(uuid.uuid4())
        self._wall_s, self._monotonic_s = wall_s, monotonic_s
        return self._id
