"""Converts the error of a step to its record in the journal, and back."""

import contextlib
import functools
import math
import traceback
from typing import Any

from ._errors import NonRetryableError, PhxQueueError
from ._json import Json, well_formed
from ._limits import ERROR_BYTES_MAX
from ._options import as_text

_LABEL_LENGTH_MAX = 256


class StepFailedError(NonRetryableError):
    """The final failure of a step, as every run of its handler gets it.

    It is also an instance of the original error's class, so that the same `except` clause catches it in every run.
    It has none of that error's other attributes.
    """

    __module__ = "phxqueue"

    # These defaults hide the properties that the original class may have under the same names.
    step: str = ""
    """The name of the step."""
    name: str = ""
    """The name of the original error's class."""
    message: str = ""
    """The text of the original error, which is also the text of this one."""
    code: str | float | None = None
    """The attribute `code` of the original error, if that was a string or a number."""
    _type: str | None = None

    def __init__(self, step: str, name: str, message: str, code: str | float | None = None) -> None:
        Exception.__init__(self, message)
        vars(self).update(step=step, name=name, message=message, code=code)

    def __str__(self) -> str:
        return self.message

    def __repr__(self) -> str:
        return f"StepFailedError({self.step!r}, {self.name!r}, {self.message!r}, {self.code!r})"

    def __reduce__(self) -> tuple[Any, ...]:
        return from_record, (self.step, to_record(self))


def to_record(error: BaseException) -> Json:
    """Describes an error within the limits of the server."""
    kind = type(error)
    name, path = (error.name, error._type) if isinstance(error, StepFailedError) else (kind.__name__, _path_of(kind))
    record: Json = {"name": name[:_LABEL_LENGTH_MAX], "message": ""}
    if path is not None and len(path) <= _LABEL_LENGTH_MAX:
        record["type"] = path
    # The methods of an application's error may raise.
    with contextlib.suppress(Exception):
        record["message"] = well_formed(str(error)).encode()[:ERROR_BYTES_MAX].decode(errors="ignore")
    with contextlib.suppress(Exception):
        code = as_text(getattr(error, "code", None))
        if isinstance(code, str):
            record["code"] = well_formed(code[: _LABEL_LENGTH_MAX // 2])
        elif isinstance(code, int | float) and not isinstance(code, bool) and math.isfinite(code):
            record["code"] = code
    return record


def from_record(step: str, record: Json) -> StepFailedError:
    """Returns the error of a record. If the original class allows no subclass, the error has its nearest base."""
    fields = (step, record["name"], record["message"], record.get("code"))
    error = StepFailedError(*fields)
    # The server and other clients name no class.
    default = PhxQueueError if record["name"] == "PhxQueueError" else Exception
    for base in (_find_class(record.get("type")) or default).__mro__:
        if issubclass(StepFailedError, base):
            break
        with contextlib.suppress(Exception):
            kind = _combine(base)
            combined = kind.__new__(kind)
            StepFailedError.__init__(combined, *fields)
            # Some classes cannot be printed without the attributes that their own constructor sets.
            traceback.format_exception_only(combined)
            error = combined
            break
    vars(error)["_type"] = record.get("type")
    if isinstance(error, PhxQueueError):
        detail = error.message.removeprefix(f"{error.code}: ")
        vars(error).update(detail=detail, retryable=False, outcome_unknown=False, status=None, field=None)
    return error


def abort_error(step: str) -> StepFailedError:
    """The error with which a step fails once its message has been aborted."""
    return from_record(step, to_record(PhxQueueError("abort_requested", "the message has been aborted")))


def is_abort(error: BaseException) -> bool:
    """Whether this is an `abort_error`, from this run or an earlier one."""
    return isinstance(error, StepFailedError) and error.code == "abort_requested"


def _path_of(kind: type) -> str:
    return f"{kind.__module__}:{kind.__qualname__}"


def _find_class(path: str | None) -> type | None:
    """Searches the classes that exist. A record must not make a worker import a module."""
    found = None
    classes: list[type] = [] if path is None else [Exception]
    # A class that was defined again, as by a reload, comes after its earlier copy.
    for kind in classes:
        if _path_of(kind) == path:
            found = kind
        classes += type.__subclasses__(kind)
    return found


@functools.lru_cache(maxsize=256)
def _combine(base: type) -> type[StepFailedError]:
    return type("StepFailedError", (StepFailedError, base), {"__module__": "phxqueue"})
