"""Converts an error to the reason of a nack."""

import contextlib
import traceback

from .. import _limits as limits
from .._error_text import STACK_HEADING, cut_text
from .._errors import members_of


def to_reason(error: object) -> str:
    """Converts a text or an exception to the reason of a nack."""
    if not isinstance(error, BaseException):
        return cut_text(str(error), limits.ERROR_BYTES_MAX)
    # A long text must not push out the traceback, whose end matters most.
    half = limits.ERROR_BYTES_MAX // 2
    # The text of a group only counts its members.
    errors = [error, *(member for member in members_of(error) if member is not error)]
    summary = cut_text("".join(map(_summarize, errors)).strip(), half - len(STACK_HEADING))
    if error.__traceback__ is None:
        return summary
    try:
        parts = traceback.format_exception(error)
    except Exception:
        parts = [*traceback.format_tb(error.__traceback__), _summarize(error)]
    stack = "".join(cut_text(part, half // 4) for part in parts)
    return summary + STACK_HEADING + stack.encode()[-half:].decode(errors="ignore")


def _summarize(error: BaseException) -> str:
    """The methods of an application's error may raise, such as a `__getattr__` that reads a dictionary."""
    with contextlib.suppress(Exception):
        return "".join(traceback.format_exception_only(error))
    with contextlib.suppress(Exception):
        return f"{type(error).__qualname__}: {error}\n"
    return f"{type(error).__qualname__}\n"
