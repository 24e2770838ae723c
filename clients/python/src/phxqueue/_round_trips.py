"""Compares a value with what a schema has read back from its JSON."""

import contextlib
import dataclasses
from collections import deque
from collections.abc import Iterator, Mapping
from numbers import Number
from typing import Any

Path = tuple[object, ...]
"""The names, keys and indexes that lead to a part of a value."""

Classes = Mapping[type, list[str]]
"""The models and dataclasses of a schema, each with the names of the fields that it stores."""

_SEQUENCES = (list, tuple, deque)


def find_changes(sent: Any, read: Any, classes: Classes, path: Path = ()) -> Iterator[Path]:
    """Yields the parts that differ. A conversion to another type, such as from a text to a UUID, is no change."""
    if _are_equal(sent, read):
        return
    if (names := classes.get(type(read))) is not None and (isinstance(sent, Mapping) or _has_fields(sent)):
        # A union has taken one of its members for another.
        if type(sent) in classes and type(sent) is not type(read):
            yield path
        for name in names:
            if name in sent if isinstance(sent, Mapping) else hasattr(sent, name):
                part = sent[name] if isinstance(sent, Mapping) else getattr(sent, name)
                yield from find_changes(part, getattr(read, name, None), classes, (*path, name))
    elif isinstance(sent, Mapping) and isinstance(read, Mapping):
        for key, part in sent.items():
            if key in read:
                yield from find_changes(part, read[key], classes, (*path, key))
            elif isinstance(key, str) and all(isinstance(each, str) for each in read):
                yield (*path, key)
    elif isinstance(sent, _SEQUENCES) and isinstance(read, _SEQUENCES):
        if len(sent) != len(read):
            yield path
        for index, (part, read_part) in enumerate(zip(sent, read, strict=False)):
            yield from find_changes(part, read_part, classes, (*path, index))
    elif read is None or (_are_comparable(sent, read) and not _have_same_json(sent, read)):
        yield path


def as_input(value: Any) -> Any:
    """Replaces plain dataclasses with dictionaries, because pydantic runs no validators on their instances."""
    if dataclasses.is_dataclass(type(value)) and not hasattr(value, "__pydantic_validator__"):
        return {field.name: as_input(getattr(value, field.name)) for field in dataclasses.fields(value) if field.init}
    if type(value) is dict:
        return {key: as_input(part) for key, part in value.items()}
    return type(value)(map(as_input, value)) if type(value) in _SEQUENCES else value


def _has_fields(value: object) -> bool:
    return dataclasses.is_dataclass(type(value)) or hasattr(value, "__pydantic_fields_set__")


def _are_equal(sent: Any, read: Any) -> bool:
    try:
        return bool(sent == read)
    except Exception:
        # The comparison of two arrays has no truth value.
        return True


def _are_comparable(sent: object, read: object) -> bool:
    if isinstance(sent, Number) and isinstance(read, Number):
        return True
    return type(sent) is type(read) and type(sent).__eq__ is not object.__eq__


def _have_same_json(sent: object, read: object) -> bool:
    """A time in the hour that repeats in autumn does not equal the same instant in another zone."""
    from pydantic_core import to_json

    with contextlib.suppress(ValueError):
        return to_json(sent) == to_json(read)
    return False
