"""A workflow that is refused, and whose first refund kills or blocks its process."""

import os
import signal
from pathlib import Path

from pool_jobs import HANG_S, libc, record

import phxqueue


def order(message):
    def refund(context):
        record("refund", message, key=context.idempotency_key, version=message.step.version)
        if not Path("has-refunded").exists():
            Path("has-refunded").touch()
            if message.body == "kill":
                os.kill(os.getpid(), signal.SIGKILL)
            libc.sleep(HANG_S)

    message.step.run("charge", lambda: record("charge", message), undo=refund)
    message.step.run("reserve", list, undo=lambda: record("release", message))
    raise phxqueue.NonRetryableError("out of stock")
