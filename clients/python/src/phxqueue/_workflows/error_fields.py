"""The attributes of an error that a journal keeps. docs/internals/workflows.md has their format."""

import contextlib
import functools
import itertools
import json
import math
import types
from collections.abc import Callable, Iterator
from typing import Any

# The field that names the attributes which a record lacks, separated by spaces.
_OMITTED = "phxqueue:omitted"
# A record has these apart from the other attributes, or they are the client's own.
_RESERVED = ("step", "name", "message", "code", "_type", "_is_mistake", "_watched", _OMITTED)
# The most attributes of one object that are looked at.
_FIELDS_MAX = 256


class RecordedFields(dict[str, Any]):
    """Stands in for an object or a dictionary in an error, so both `.status` and `["status"]` work."""

    # It gets each name that is read, and that the record lacks.
    _on_read: Callable[[str], None] | None = None

    def __contains__(self, name: object) -> bool:
        is_kept = super().__contains__(name)
        if not is_kept and self._on_read is not None and not str(name).startswith("_"):
            self._on_read(str(name))
        return is_kept

    def __getitem__(self, name: str) -> Any:
        if name not in self:
            raise KeyError(name)
        return super().__getitem__(name)

    def get(self, name: str, default: Any = None) -> Any:
        return self[name] if name in self else default  # noqa: SIM401

    def __reduce__(self) -> tuple[Any, ...]:
        return RecordedFields, (dict(self),)

    def __getattr__(self, name: str) -> Any:
        if name not in self:
            raise AttributeError(f"the recorded failure of a step has only numbers and booleans here, and no {name!r}")
        return self[name]


def encode_fields(error: BaseException, bytes_max: int) -> str | None:
    """Returns the JSON text of an error's own primitive attributes, and of the numbers and booleans one level down."""
    members: list[tuple[str, str]] = []
    # The cause of a step with `retry` is its original error, whose class and attributes the copy has itself.
    omitted = [] if error.__cause__ is None or "_type" in vars(error) else ["__cause__"]
    # The methods of an application's objects may raise.
    with contextlib.suppress(Exception):
        if error.args not in ((), (str(error),)):
            omitted.append("args")
    for name, value in dict(itertools.islice(_attributes_of(error), _FIELDS_MAX)).items():
        with contextlib.suppress(Exception):
            if _is_kept(name) and ((encoded := _encode(name, value, bytes_max)) is not None or value is None):
                members.append((name, json.dumps({name: encoded}, separators=(",", ":"))[1:-1]))
            elif _is_kept(name):
                omitted.append(name)
    # A long text must not displace a status.
    members.sort(key=lambda member: len(member[1]))
    while True:
        names = [f'"{_OMITTED}":' + json.dumps(" ".join(omitted)[: bytes_max // 16])] if omitted else []
        if len(text := "{" + ",".join([*(each for _, each in members), *names]) + "}") <= bytes_max:
            return text if members or omitted else None
        omitted.append(members.pop()[0])


def restore_fields(error: BaseException, text: str | None) -> None:
    """Gives an error the attributes of a record."""
    fields = json.loads(text or "{}")
    for name, value in fields.items() if isinstance(fields, dict) else ():
        if _is_kept(name):
            vars(error)[name] = decoded = _decode(value)
            # A slot, such as `errno`, hides the dictionary. `setattr` would fail for a frozen dataclass.
            if isinstance(slot := getattr(type(error), name, None), types.MemberDescriptorType):
                with contextlib.suppress(AttributeError, TypeError):
                    slot.__set__(error, decoded)


def watch_omitted(error: BaseException, text: str | None, on_read: Callable[[str], None]) -> None:
    """Calls `on_read` when code reads a part of a `RecordedError` that its record lacks."""
    fields = json.loads(text or "{}")
    omitted = str(fields.get(_OMITTED, "")).split() if isinstance(fields, dict) else []
    for name, value in vars(error).items():
        if isinstance(value, RecordedFields):
            value._on_read = functools.partial(lambda outer, inner: on_read(f"{outer}.{inner}"), name)
    vars(error)["_watched"] = dict.fromkeys(omitted, on_read)


def _is_kept(name: str) -> bool:
    return name not in _RESERVED and not name.startswith("__")


def _attributes_of(owner: object) -> Iterator[tuple[str, object]]:
    """Calls no property, because one such as the `content` of a response may do I/O."""
    yield from getattr(owner, "__dict__", {}).items()
    for kind in type(owner).__mro__:
        for name, slot in vars(kind).items():
            if isinstance(slot, types.MemberDescriptorType):
                with contextlib.suppress(AttributeError):
                    yield name, slot.__get__(owner, kind)


def _encode(name: str, value: object, bytes_max: int) -> object:
    if isinstance(value, str):
        return value if len(value) < bytes_max else None
    if isinstance(value, int | float):
        return _encode_number(value)
    # The methods of the error's class would take the stand-in for the private object itself.
    if name.startswith("_"):
        return None
    inner = itertools.islice(value.items() if isinstance(value, dict) else _attributes_of(value), _FIELDS_MAX)
    public = ((key, each) for key, each in inner if isinstance(key, str) and not key.startswith("_"))
    return {key: _encode_number(each) for key, each in public if isinstance(each, int | float)} or None


def _encode_number(number: float) -> object:
    return number if isinstance(number, int) or math.isfinite(number) else ["number", json.dumps(number)]


def _decode(value: object) -> object:
    if isinstance(value, list):
        return int(value[1]) if value[0] == "bigint" else float(value[1])
    if isinstance(value, dict):
        return RecordedFields({name: _decode(inner) for name, inner in value.items()})
    return value
