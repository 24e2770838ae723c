"""How long suspects keep last attempts away. The conformance suite covers what runs beside them."""

import asyncio
from unittest.mock import Mock

from phxqueue._io import Changes
from phxqueue._working.suspects import SharedSuspects


def test_suspects_that_take_turns_outlast_the_time_limit_but_one_that_hangs_does_not():
    async def run():
        changes = Changes()
        suspects = SharedSuspects(set(), changes)
        messages = [Mock(is_forgotten=False) for _ in range(30)]
        suspects.add(messages, 0.1)
        for ended, held in enumerate(messages[:-1]):
            # This timer is due before that of the limit, even on a busy machine.
            await asyncio.sleep(0.02)
            assert suspects.count == len(messages) - ended
            held.is_forgotten = True
            changes.notify()
        assert await changes.until(lambda: suspects.count == 0, 60)

    asyncio.run(run())
