"""The attributes of an error that a journal keeps. docs/internals/workflows.md has their format."""

import contextlib
import itertools
import json
import math
import types
from collections.abc import Iterator
from typing import Any

# A record has these apart from the other attributes, or they are the client's own.
_RESERVED = ("step", "name", "message", "code", "_type", "_is_mistake")
# The most attributes of one object that are looked at.
_FIELDS_MAX = 256


class RecordedFields(dict[str, Any]):
    """Stands in for an object or a dictionary in an error, so both `.status` and `["status"]` work."""

    def __getattr__(self, name: str) -> Any:
        if name not in self:
            raise AttributeError(f"the recorded failure of a step has only numbers and booleans here, and no {name!r}")
        return self[name]


def encode_fields(error: BaseException, bytes_max: int) -> str | None:
    """Returns the JSON text of an error's own primitive attributes, and of the numbers and booleans one level down."""
    members: list[str] = []
    for name, value in dict(itertools.islice(_attributes_of(error), _FIELDS_MAX)).items():
        # The methods of an application's objects may raise.
        with contextlib.suppress(Exception):
            if _is_kept(name) and ((encoded := _encode(name, value, bytes_max)) is not None or value is None):
                members.append(json.dumps({name: encoded}, separators=(",", ":"))[1:-1])
    # A long text must not displace a status.
    members.sort(key=len)
    count = sum(size < bytes_max for size in itertools.accumulate(len(each) + 1 for each in members))
    return "{" + ",".join(members[:count]) + "}" if count else None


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
