"""Keeps the client's event loop to itself where gevent or eventlet has turned the I/O thread into a greenlet.

asyncio records one running loop for each real thread, which all greenlets share. If they saw the client's loop, Django
would refuse their queries, and `asyncio.run` would refuse to start.
"""

import asyncio
import os
import selectors
import sys
import threading
from typing import Any


def confine_to_greenlet(loop: asyncio.AbstractEventLoop, selector: selectors.BaseSelector) -> None:
    """Makes `loop` the running loop just while the calling greenlet runs. In a real thread, it does nothing."""
    greenlet = sys.modules.get("greenlet")
    if greenlet is None or greenlet.getcurrent().parent is None:
        return
    own, pid, select = greenlet.getcurrent(), os.getpid(), selector.select
    outer = asyncio._get_running_loop()

    def enter() -> None:
        nonlocal outer
        if (running := asyncio._get_running_loop()) is not loop:
            outer = running
            asyncio._set_running_loop(loop)

    def leave() -> None:
        if asyncio._get_running_loop() is loop:
            asyncio._set_running_loop(outer)

    def trace(event: str, greenlets: tuple[object, object]) -> None:
        """Any patched lock may switch to another greenlet."""
        if greenlets[0] is own:
            leave()
        elif greenlets[1] is own:
            enter()
        if earlier_trace is not None:
            earlier_trace(event, greenlets)

    def select_unseen(timeout: float | None = None) -> Any:
        """Covers the usual switch even if a profiler has replaced `trace`."""
        leave()
        try:
            return select(timeout)
        finally:
            if os.getpid() != pid:
                # Unlike a thread, a greenlet survives a fork. It must not read the sockets of the parent.
                threading.Event().wait()
            enter()

    earlier_trace = greenlet.settrace(trace)
    selector.select = select_unseen  # type: ignore[method-assign]
    # A loop refuses to start while another one runs.
    asyncio._set_running_loop(None)
