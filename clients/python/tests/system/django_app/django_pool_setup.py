"""Helpers for the tests of Django in a pool."""

import signal


def stop(process):
    process.send_signal(signal.SIGTERM)
    return process.wait()
