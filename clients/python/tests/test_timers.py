"""The timers that messages share."""

import asyncio

from support import TIMEOUT_S

from phxqueue._working import timers as _timers
from phxqueue._working.timers import RoughTimer, SharedTimer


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


def test_a_shared_timer_skips_the_members_that_have_left_and_outlasts_one_that_fails():
    async def main():
        loop, fired, done = asyncio.get_running_loop(), [], asyncio.Event()
        loop.set_exception_handler(lambda _, context: fired.append(type(context["exception"])))
        early, late = lambda: fired.append("left early"), lambda: fired.append("left late")
        timer = SharedTimer(0, lambda member: member())
        timer.members |= dict.fromkeys([early, lambda: timer.discard(late), late, lambda: 1 / 0, done.set])
        timer.discard(early)
        assert timer.is_open
        await asyncio.wait_for(done.wait(), TIMEOUT_S)
        assert (fired, timer.members, timer.is_open) == ([ZeroDivisionError], {}, False)

    asyncio.run(main())
