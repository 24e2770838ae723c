"""Helpers for the tests of handlers that hang."""

from support import until

LIMITS = ("--timeout-ms=2000", "--kill-after-ms=500", "--concurrency=10")


def hook_of(pools, sent):
    [call] = until(lambda: pools.events("dead letter", sent))
    return call
