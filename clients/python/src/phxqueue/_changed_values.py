"""Reports a value that would arrive changed.

Clients share codecs and schemas, and an application's codec may call ours. So the caller of an encoder sets its
client's strictness for the time of that call.
"""

import contextvars
from collections.abc import Callable
from typing import Any, TypeVar

from ._errors import refuse_or_warn

Result = TypeVar("Result")

_is_strict = contextvars.ContextVar("phxqueue_strict_encoding", default=False)


def encode_for(is_strict: bool, encode: Callable[..., Result], *args: Any) -> Result:
    """Calls an encoder. For a strict client, it raises `invalid_argument` if the value would arrive changed."""
    token = _is_strict.set(is_strict)
    try:
        return encode(*args)
    finally:
        _is_strict.reset(token)


def report_change(refusal: str, *, warning: str | None = None) -> None:
    """Refuses the value that is being encoded for a strict client, and otherwise logs a warning."""
    refuse_or_warn(_is_strict.get(), refusal, warning=warning)
