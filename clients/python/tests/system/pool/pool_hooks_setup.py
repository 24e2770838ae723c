"""Helpers for the tests of `pool_hooks_app`."""

APP = "pool_hooks_app:handlers"
OPEN, CLOSE = ["open_async", "open_plain"], ["close_plain", "close_async"]


def calls(pools, pid=None):
    return [each["name"] for each in pools.events("call") if pid in (None, each["pid"])]
