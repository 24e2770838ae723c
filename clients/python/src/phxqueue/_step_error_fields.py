"""The attributes of an error that a journal keeps. docs/internals/workflows.md has their format."""

import contextlib
import itertools
import json
import math
import types
from collections.abc import Iterator
from typing import Any

# A record has these apart from the other attributes, or they are the client's own.
_RESERVED = ("step", "name", "message", "code", "_type", "_is_mistake", "_omitted", "_has_missed")
# The most attributes of one object that are looked at.
_FIELDS_MAX = 256
# Stands for a value that the record leaves out.
_OMITTED: list[object] = []


class RecordedFields(dict[str, Any]):
    """Stands in for an object or a dictionary in an error, so both `.status` and `["status"]` work."""

    _is_partial = False
    # Whether code has asked for a value that the record may have left out.
    _has_missed = False

    def __contains__(self, name: object) -> bool:
        is_present = super().__contains__(name)
        self._has_missed |= self._is_partial and not is_present and not str(name).startswith("__")
        return is_present

    def __missing__(self, name: str) -> Any:
        self._has_missed |= self._is_partial
        raise KeyError(name)

    def get(self, name: str, default: Any = None, /) -> Any:
        """Like `dict.get`, which would bypass `__missing__`."""
        try:
            return self[name]
        except KeyError:
            return default

    def __getattr__(self, name: str) -> Any:
        if name not in self:
            raise AttributeError(f"the recorded failure of a step has only numbers and booleans here, and no {name!r}")
        return self[name]


def encode_fields(error: BaseException, bytes_max: int) -> str | None:
    """Returns the JSON text of an error's own primitive attributes, and of the numbers and booleans one level down."""
    members: dict[str, str] = {}
    for name, value in dict(itertools.islice(_attributes_of(error), _FIELDS_MAX)).items():
        # The methods of an application's objects may raise.
        with contextlib.suppress(Exception):
            # A record has the members of a group apart too.
            if _is_kept(name) and not (name == "exceptions" and isinstance(value, tuple)):
                members[name] = _to_member(name, _encode(name, value, bytes_max))
    kept = ""
    # A long text must not displace a status.
    for name, member in sorted(members.items(), key=lambda each: len(each[1])):
        forms = (f"{kept},{each}" for each in (member, _to_member(name, _OMITTED)))
        kept = next((each for each in forms if len(each) < bytes_max), kept)
    return "{" + kept[1:] + "}" if kept else None


def may_omit_values(text: str) -> bool:
    """Whether a text of `encode_fields` may leave out the value of an attribute."""
    return '":[]' in text


def has_missed_value(error: BaseException) -> bool:
    """Whether code has asked a restored error for a value that its record leaves out."""
    inner = (each for each in list(vars(error).values()) if isinstance(each, RecordedFields))
    return "_has_missed" in vars(error) or any(each._has_missed for each in inner)


def get_attribute(error: BaseException, name: str) -> Any:
    """The `__getattribute__` of a restored error. A default in its class would hide a miss from `__getattr__`."""
    own = object.__getattribute__(error, "__dict__")
    if name in own.get("_omitted", ()) and name not in own:
        own["_has_missed"] = True
    return object.__getattribute__(error, name)


def restore_fields(error: BaseException, text: str | None) -> None:
    """Gives an error the attributes of a record."""
    fields = json.loads(text or "{}")
    for name, value in fields.items() if isinstance(fields, dict) else ():
        if value == _OMITTED:
            vars(error).setdefault("_omitted", []).append(name)
        elif _is_kept(name):
            vars(error)[name] = decoded = _decode(value)
            # A slot, such as `errno`, hides the dictionary. `setattr` would fail for a frozen dataclass.
            if isinstance(slot := getattr(type(error), name, None), types.MemberDescriptorType):
                with contextlib.suppress(AttributeError, TypeError):
                    slot.__set__(error, decoded)


def _to_member(name: str, value: object) -> str:
    return json.dumps({name: value}, separators=(",", ":"))[1:-1]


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
    if value is None:
        return None
    if isinstance(value, str):
        return value if len(value) < bytes_max else _OMITTED
    if isinstance(value, int | float):
        return _encode_number(value)
    # The methods of the error's class would take the stand-in for the private object itself.
    if name.startswith("_"):
        return _OMITTED
    inner = itertools.islice(value.items() if isinstance(value, dict) else _attributes_of(value), _FIELDS_MAX)
    public = ((key, each) for key, each in inner if isinstance(key, str) and not key.startswith("_"))
    kept = {key: _encode_number(each) for key, each in public if isinstance(each, int | float)}
    if not kept:
        return _OMITTED
    # One mark stands for all other names, because an object may also have properties.
    return kept if isinstance(value, dict) and len(kept) == len(value) else {**kept, "*": _OMITTED}


def _encode_number(number: float) -> object:
    return number if isinstance(number, int) or math.isfinite(number) else ["number", json.dumps(number)]


def _decode(value: object) -> object:
    if isinstance(value, list):
        return int(value[1]) if value[0] == "bigint" else float(value[1])
    if isinstance(value, dict):
        fields = RecordedFields({name: _decode(inner) for name, inner in value.items() if inner != _OMITTED})
        fields._is_partial = len(fields) < len(value)
        return fields
    return value
