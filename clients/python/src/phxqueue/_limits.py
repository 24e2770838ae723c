"""The limits of the HTTP API that the client checks itself."""

import contextlib
import math
import re

from ._errors import argument_error

BATCH_MESSAGES_MAX = 1_000
HANDLER_BATCH_MAX = 10_000
CONCURRENCY_MAX = 100_000
BODY_BYTES_MAX = 1024 * 1024
HEADERS_BYTES_MAX = 64 * 1024
HEADER_OVERHEAD_BYTES = 8
KEY_BYTES_MAX = 256
PRIORITY_MAX = 9
ATTEMPTS_MAX = 1_000
DELAY_MS_MAX = 366 * 24 * 3_600_000
LEASE_MS_MAX = 12 * 3_600_000
RECEIVE_WAIT_MS_MAX = 60_000
ACK_SENDS_MAX = 100
ERROR_BYTES_MAX = 8 * 1024
RESULT_BYTES_MAX = 64 * 1024
PROGRESS_BYTES_MAX = 1024
STEP_NAME_BYTES_MAX = 256
STEP_VALUE_BYTES_MAX = 64 * 1024

# URLs resolve dots, so deleting the schedule ".." would delete its queue.
_NAME = re.compile(r"[\w-][\w.-]*", re.ASCII)


def check_range(name: str, value: object, low: int, high: int) -> None:
    """Raises `invalid_argument` unless the value is an integer in the range."""
    if not isinstance(value, int) or isinstance(value, bool) or not low <= value <= high:
        raise argument_error(f"{name} must be an integer from {low} to {high}, not {value!r}")


def check_name(name: object) -> str:
    """Returns a name or an id that can be part of a URL, or raises `invalid_argument`."""
    if isinstance(name, str) and (match := _NAME.fullmatch(name)):
        return match.group()
    rule = 'use A-Z, a-z, 0-9, ".", "_" and "-", and do not begin with a dot'
    raise argument_error(f"{name!r} is not a valid name or id: {rule}")


def check_step_name(name: object) -> str:
    """Returns the name of a step, or raises `invalid_argument`."""
    with contextlib.suppress(UnicodeEncodeError):
        if isinstance(name, str) and 1 <= len(name.encode()) <= STEP_NAME_BYTES_MAX:
            return name
    raise argument_error(f"the name of a step or signal must be 1 to {STEP_NAME_BYTES_MAX} bytes of text, not {name!r}")


def check_signal_name(name: object) -> str:
    """Returns the name of a signal, or raises `invalid_argument`."""
    if name in (".", ".."):
        raise argument_error(f"{name!r} cannot name a signal, because it cannot be part of a URL")
    return check_step_name(name)


def to_seconds(name: str, limit_ms: float | None, *, may_be_zero: bool = False) -> float:
    """Converts a time limit. None means no limit, and so does 0 unless it is a limit of its own."""
    if limit_ms is None:
        return math.inf
    if not isinstance(limit_ms, int | float) or isinstance(limit_ms, bool) or not limit_ms >= 0:
        raise argument_error(f"{name} must be a number of milliseconds, or None for no limit, not {limit_ms!r}")
    return limit_ms / 1000 if limit_ms or may_be_zero else math.inf
