"""The timers that messages share."""

import asyncio

from support import TIMEOUT_S

from phxqueue._working import timers as _timers
from phxqueue._working.timers import RoughTimer


def test_timers_of_one_interval_fire_in_order_unless_they_are_cancelled_and_leave_nothing_behind():
    async def main():
        loop, fired, done = asyncio.get_running_loop(), [], asyncio.Event()
        RoughTimer(0.2, lambda: (fired.append("first"), late.cancel()))
        RoughTimer(0.2, lambda: fired.append("cancelled")).cancel()
        late = RoughTimer(0.2, lambda: fired.append("cancelled by the first"))
        RoughTimer(0.2, lambda: (fired.append("last"), done.set()))
        RoughTimer(TIMEOUT_S, done.set).cancel()
        await asyncio.wait_for(done.wait(), TIMEOUT_S)
        assert fired == ["first", "last"]
        assert [key for key in list(_timers._groups) if key[0] is loop] == []

    asyncio.run(main())
