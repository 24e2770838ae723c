"""`--reload`: runs a new pool for each version of the source files. So nothing that a pool has learned goes stale."""

import asyncio

from .._errors import logger
from .._io import spawn, wake
from .parent import Pool, on_stop_signals
from .protocol import PoolOptions
from .sources import Sources, source_folders


async def run_reloading(options: PoolOptions) -> int:
    """Runs pools until a signal arrives. Returns the status of the one that the signal has stopped, or else 0."""
    sources, pool = Sources(source_folders()), Pool(options)
    stopped: asyncio.Future[None] = asyncio.get_running_loop().create_future()

    def stop() -> None:
        wake(stopped)
        pool._stop()

    async def drain_after_change() -> None:
        logger.info("reloading once the running handlers have ended: %s has changed", await sources.wait_for_change())
        pool.drain()

    with on_stop_signals(stop):
        while not stopped.done():
            watching = spawn(drain_after_change())
            status = await pool.serve()
            if stopped.done():
                return status
            if not watching.done():
                logger.error("the pool cannot start: waiting for a change of a source file")
                await asyncio.wait([watching, stopped], return_when=asyncio.FIRST_COMPLETED)
            # The next pool also loads the files that were saved meanwhile, so they need no further restart.
            sources.take_changes()
            pool = Pool(options)
    return 0
