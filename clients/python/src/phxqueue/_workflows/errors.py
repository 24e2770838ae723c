"""Converts the error of a step to its record in the journal, and back."""

import contextlib
import functools
import math
import traceback
from typing import TYPE_CHECKING, Any, NoReturn

from .._errors import NonRetryableError, PhxQueueError, members_of, warn_once
from .._json import Json, well_formed
from .._limits import ERROR_BYTES_MAX, ERROR_FIELDS_BYTES_MAX
from .._options import as_text
from .error_fields import encode_fields, restore_fields

_LABEL_LENGTH_MAX = 256
_MEMBERS_MAX = 10
# An error keeps its bases alive, so without a limit it would collect every class that a function has defined anew.
_CLASSES_MAX = 32
_MISTAKE_CODES = ("invalid_argument", "workflow_limit")
_REFUSAL_CODES = ("queue_not_found", "group_not_found", "forbidden", *_MISTAKE_CODES)


class RecordedError(Exception):
    """An error as a journal keeps it. It is a `StepFailedError` if the first run got a non-retryable one."""

    # The reasons of dead letters contain this path, and applications can select letters by it.
    __module__ = "phxqueue._step_errors"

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

    # A type checker would accept every attribute of a class that has this method.
    if not TYPE_CHECKING:

        def __getattribute__(self, name: str) -> Any:
            if on_read := super().__getattribute__("__dict__").get("_watched", {}).get(name):
                on_read(name)
            return super().__getattribute__(name)

    def __str__(self) -> str:
        return self.message

    def __repr__(self) -> str:
        return f"{type(self).__name__}({self.step!r}, {self.name!r}, {self.message!r}, {self.code!r})"

    def __reduce__(self) -> tuple[Any, ...]:
        return from_record, (self.step, to_record(self, is_caught=True))


class StepFailedError(RecordedError, NonRetryableError):
    """The final failure of a step, as every run of its handler gets it.

    It is also an instance of the original error's class, so that the same `except` clause catches it in every run.
    It has `step`, `name`, `message` and `code`, and that error's primitive attributes.
    """

    __module__ = "phxqueue"


def to_record(error: BaseException, *, is_caught: bool = False, fields_bytes_max: int = ERROR_FIELDS_BYTES_MAX) -> Json:
    """Describes an error within the limits of the server.

    If the handler has got the error itself, `except NonRetryableError` must match in later runs only if it did then.
    """
    kind = type(error)
    name, path = (error.name, error._type) if isinstance(error, RecordedError) else (kind.__name__, _paths_of(kind))
    record: Json = {"name": name[:_LABEL_LENGTH_MAX], "message": ""}
    if path is not None and len(path) <= _LABEL_LENGTH_MAX:
        record["type"] = path
    if is_caught and not isinstance(error, NonRetryableError):
        record["retryable"] = True
    # The methods of an application's error may raise.
    with contextlib.suppress(Exception):
        record["message"] = well_formed(str(error)).encode()[:ERROR_BYTES_MAX].decode(errors="ignore")
    with contextlib.suppress(Exception):
        code = as_text(getattr(error, "code", None))
        if isinstance(code, str):
            record["code"] = well_formed(code[: _LABEL_LENGTH_MAX // 2])
        elif isinstance(code, int | float) and not isinstance(code, bool) and math.isfinite(code):
            record["code"] = code
    if fields := encode_fields(error, fields_bytes_max):
        record["fields"] = fields
    if (members := members_of(error))[0] is not error:
        # `except*` goes by classes, so the first member of each class comes before the others.
        firsts = {id(each) for each in {type(each): each for each in reversed(members)}.values()}
        kept = sorted(members, key=lambda each: id(each) not in firsts)[:_MEMBERS_MAX]
        records = (
            to_record(each, is_caught=is_caught, fields_bytes_max=fields_bytes_max // _MEMBERS_MAX) for each in kept
        )
        record["members"] = [{**each, "message": each["message"][: _LABEL_LENGTH_MAX // 2]} for each in records]
    return record


def from_record(step: str, record: Json) -> RecordedError:
    """Returns the error of a record. If the original class allows no subclass, the error has its nearest base."""
    fields = (step, record["name"], record["message"], record.get("code"))
    form = RecordedError if record.get("retryable") else StepFailedError
    error = form(*fields)
    # The server and other clients name no class.
    default = PhxQueueError if record["name"] == "PhxQueueError" else Exception
    classes = _find_classes(record.get("type")) or (default,)
    members = [from_record(step, each) for each in record.get("members", [])]
    for bases in (classes, *((base,) for base in classes[0].__mro__)):
        if issubclass(form, bases[0]):
            break
        with contextlib.suppress(Exception):
            kind = _combine(form, bases)
            combined = kind.__new__(kind, *((record["message"], members) if members else ()))
            form.__init__(combined, *fields)
            # Some classes cannot be printed without the attributes that their own constructor sets.
            traceback.format_exception_only(combined)
            error = combined
            break
    vars(error)["_type"] = record.get("type")
    if path := _find_lost_class(error):
        _warn_of_lost_class(step, path)
    if isinstance(error, PhxQueueError):
        detail = error.message.removeprefix(f"{error.code}: ")
        vars(error).update(detail=detail, retryable=False, outcome_unknown=False, status=None, field=None)
    restore_fields(error, record.get("fields"))
    return error


def without_details(record: Json) -> Json:
    """Returns the parts of a record that suffice for an error that no handler will get."""
    kept = {name: value for name, value in record.items() if name not in ("fields", "next")}
    if "members" in kept:
        kept["members"] = [without_details(each) for each in kept["members"]]
    return kept


def has_lost_class(error: BaseException) -> bool:
    """Whether this is a recorded error that lacks the class of its original, or a group with such an error."""
    return any(_find_lost_class(each) for each in (error, *members_of(error)))


def may_lose_class(error: BaseException) -> bool:
    """Whether a later run may get this error, or one in this group, without a class that it has now."""
    whole = (each for each in (error, *members_of(error)) if not _find_lost_class(each))
    paths = (each._type if isinstance(each, RecordedError) else _path_of(type(each)) for each in whole)
    return any(path and not path.startswith(("builtins:", "phxqueue:")) for path in paths)


def uncover(error: Exception) -> Exception:
    """Returns the `StopIteration` that Python has replaced in a coroutine of the blocking form, or else the error."""
    is_replaced = type(error) is RuntimeError and error.args == ("coroutine raised StopIteration",)
    return error.__cause__ if is_replaced and isinstance(error.__cause__, StopIteration) else error


def refuses_children(error: PhxQueueError) -> bool:
    """Whether a server has refused the children of a request. Any other error says nothing about them."""
    is_about_children = error.code in _REFUSAL_CODES or error.status == 413
    return is_about_children and not error.outcome_unknown


def is_undecided(error: PhxQueueError, *, is_spawn: bool) -> bool:
    """Whether a later run may complete a failed request, so that the handler must not compensate for it."""
    if error.code == "closed":
        return False
    if is_spawn:
        return not refuses_children(error)
    return not (error.code in _MISTAKE_CODES or error.status == 413)


def _find_lost_class(error: BaseException) -> str | None:
    path = (error._type or "").partition(" ")[0] if isinstance(error, RecordedError) else ""
    # The names that Node.js records have no module.
    return path if ":" in path and path not in map(_path_of, type(error).__mro__) else None


def _path_of(kind: type) -> str:
    return f"{kind.__module__}:{kind.__qualname__}"


def _paths_of(kind: type) -> str:
    """Names a class, and as many of its bases as fit. Another process may not have created the class itself yet."""
    paths = [_path_of(base) for base in kind.__mro__ if base is kind or base not in Exception.__mro__]
    while len(paths) > 1 and len(" ".join(paths)) > _LABEL_LENGTH_MAX:
        paths.pop()
    return " ".join(paths)


def _find_classes(paths: str | None) -> tuple[type, ...]:
    """Returns the newest classes of the first path that has any. No record makes a worker import a module.

    A reload defines a class again, and botocore creates one of the same path for each service.
    """
    found: dict[str, dict[type, None]] = {path: {} for path in (paths or "").split()}
    classes: list[type] = [Exception] if found else []
    for kind in classes:
        if (path := _path_of(kind)) in found:
            found[path][kind] = None
        classes += type.__subclasses__(kind)
    return next((tuple(reversed(each))[:_CLASSES_MAX] for each in found.values() if each), ())


@functools.lru_cache(maxsize=256)
def _combine(form: type[RecordedError], bases: tuple[type, ...]) -> type[RecordedError]:
    return type(form.__name__, (form, *bases), {"__module__": "phxqueue", "__getattr__": _lacks})


def _lacks(error: StepFailedError, name: str) -> NoReturn:
    """Replaces the `__getattr__` of an original class, which may need the attributes that its constructor sets."""
    raise AttributeError(f"the recorded failure of a step has no attribute {name!r}")


def _warn_of_lost_class(step: str, path: str) -> None:
    problem = f"the recorded failure of step {step!r} is no instance of {path}"
    reason = "which is not imported or allows no subclass"
    warn_once(f"{problem}, {reason}: an except clause for that class misses it, so catch the error inside the step")
