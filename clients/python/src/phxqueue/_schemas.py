"""Converts the bodies and the values of steps that have a `schema`, so that pydantic reads back what was given."""

import contextlib
import functools
import json
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from typing import Any

from ._errors import argument_error
from ._json import MASKED_SECRET, Json, masks_secret, to_json
from ._round_trips import Classes, Path, as_input, find_changes

# The keys and indexes that lead to a value in JSON.
_Path = list[str | int]


@dataclass(frozen=True)
class _Field:
    """A field of a model or a dataclass."""

    name: str
    # Pydantic writes the field under this alias, except in a plain dataclass that is not part of a model.
    alias: str
    # Where pydantic looks for the field.
    paths: list[_Path]
    # False if the schema itself leaves the field out of the JSON, or does not read it.
    is_stored: bool


class Converter:
    """Converts between the values of one schema and JSON."""

    def __init__(self, schema: Any) -> None:
        self._adapter = _load_adapter(schema)
        self.validate_json = self._adapter.validate_json

    def to_json(self, value: object) -> bytes:
        """Encodes a value so that the schema reads it back. Raises if it does not match, or if a part would change."""
        failures: list[Exception] = []
        inexact: list[tuple[set[Path], bytes, object]] = []
        # The first form also has the fields of a subclass, which other programs may read. Only the second one uses
        # the serializers in the annotations of a dataclass, a TypedDict or a list.
        for dump in (_dump_plainly, self._dump_by_schema):
            try:
                read = self.validate_json(data := self._write(dump, value))
            except Exception as failure:
                failures.append(failure)
                continue
            if not (changes := set(find_changes(value, read, self._classes))):
                return data
            inexact.append((changes, data, read))
        if not inexact:
            raise failures[0]
        changes, data, read = min(inexact, key=lambda each: len(each[0]))
        # What the validators make of an input that they have not seen yet, such as a dictionary, is no loss.
        with contextlib.suppress(Exception):
            valid = self._adapter.validate_python(as_input(value))
            changes &= set(find_changes(valid, read, self._classes))
        if changes:
            place = min(".".join(map(str, path)) for path in changes) or "the value"
            raise ValueError(f"the schema would not read {place} back as it is: check its serializer and validators")
        return data

    def to_jsonable(self, value: object) -> object:
        """Like `to_json`, but returns the types of JSON, and also encodes a value that does not match."""
        from pydantic import ValidationError

        try:
            return json.loads(self.to_json(value))
        except ValidationError:
            return json.loads(self._write(_dump_plainly, value))

    def _dump_by_schema(self, value: object) -> object:
        return self._adapter.dump_python(value, mode="json", by_alias=True, round_trip=True, warnings=False)

    def _write(self, dump: Callable[[object], object], value: object) -> bytes:
        jsonable = dump(value)
        if self._fields_by_class:
            self._add_read_names(value, jsonable)
        data = to_json(jsonable)
        if masks_secret(value, data):
            raise ValueError(MASKED_SECRET)
        return data

    @functools.cached_property
    def _all_fields(self) -> dict[type, list[_Field]]:
        nodes = [node for node in _nodes_of(self._adapter.core_schema) if node.get("type") in ("model", "dataclass")]
        return {node["cls"]: _fields_of(node) for node in nodes}

    @functools.cached_property
    def _classes(self) -> Classes:
        stored = {cls: [each.name for each in fields if each.is_stored] for cls, fields in self._all_fields.items()}
        return stored | {cls: ["root"] for cls in stored if getattr(cls, "__pydantic_root_model__", False)}

    @functools.cached_property
    def _fields_by_class(self) -> dict[type, list[_Field]]:
        """Is empty if no field has an alias."""
        found = self._all_fields
        is_plain = all(
            [each.name] in each.paths and [each.alias] in each.paths for fields in found.values() for each in fields
        )
        return {} if is_plain else found

    def _add_read_names(self, value: Any, jsonable: object) -> None:
        """Copies each field to where pydantic looks for it. Other programs may rely on the name that it has written."""
        fields = next(filter(None, map(self._fields_by_class.get, type(value).__mro__)), None)
        if getattr(type(value), "__pydantic_root_model__", False):
            self._add_read_names(value.root, jsonable)
        elif fields is not None and isinstance(jsonable, dict):
            written = dict(jsonable)
            for field in fields:
                if (key := field.alias if field.alias in written else field.name) in written:
                    self._add_read_names(getattr(value, field.name, None), written[key])
                    if not any(path[0] in written for path in field.paths):
                        _put(jsonable, field, written[key])
        elif isinstance(value, Mapping) and isinstance(jsonable, dict):
            self._add_read_names(list(value.values()), list(jsonable.values()))
        elif isinstance(jsonable, list) and hasattr(value, "__len__") and len(value) == len(jsonable):
            for each, converted in zip(value, jsonable, strict=True):
                self._add_read_names(each, converted)


def _dump_plainly(value: object) -> object:
    from pydantic_core import to_jsonable_python

    return to_jsonable_python(value, by_alias=True, round_trip=True)


def _load_adapter(schema: Any) -> Any:
    try:
        from pydantic import TypeAdapter
    except ImportError as cause:
        raise argument_error("a schema needs the package pydantic, in version 2 or newer") from cause
    if isinstance(schema, TypeAdapter):
        return schema
    try:
        # Each run of a workflow names the schemas of its steps again.
        return _adapter_of_class(schema) if type(schema) is type else TypeAdapter(schema)
    except Exception as cause:
        raise argument_error(f"schema must be a type that pydantic can check, not {schema!r}") from cause


@functools.lru_cache(maxsize=256)
def _adapter_of_class(schema: type) -> Any:
    from pydantic import TypeAdapter

    return TypeAdapter(schema)


def _nodes_of(part: object) -> Iterator[Mapping[str, Any]]:
    """Yields the dictionaries in a core schema, which is pydantic's description of a type. Outer ones come first."""
    if isinstance(part, Mapping):
        yield part
        # Unlike a node, a dictionary of fields may have any keys.
        is_node = isinstance(part.get("type"), str)
        part = [each for key, each in part.items() if not (is_node and key in ("default", "metadata"))]
    if isinstance(part, list | tuple):
        for each in part:
            yield from _nodes_of(each)


def _fields_of(node: Mapping[str, Any]) -> list[_Field]:
    config, inner = node.get("config", {}), node["schema"]
    # The validators of the class enclose its fields.
    while inner["type"].startswith("function-") and "schema" in inner:
        inner = inner["schema"]
    listed = inner["fields"] if inner["type"] in ("model-fields", "dataclass-args") else {}
    fields = []
    for name, field in listed.items() if isinstance(listed, dict) else ((each["name"], each) for each in listed):
        read = field.get("validation_alias", name) if config.get("validate_by_alias", True) else name
        paths: list[_Path] = [[read]] if isinstance(read, str) else list(read) if isinstance(read[0], list) else [read]
        if config.get("validate_by_name") or config.get("populate_by_name"):
            paths.append([name])
        is_excluded = field.get("serialization_exclude") or field.get("serialization_exclude_if")
        is_stored = not is_excluded and field.get("init") is not False
        fields.append(_Field(name, field.get("serialization_alias", name), paths, is_stored))
    return fields


def _put(target: Json, field: _Field, value: object) -> None:
    keys = next((path for path in field.paths if all(isinstance(key, str) for key in path)), None)
    if keys is None:
        raise ValueError(f"the field {field.name} would be lost, because its validation_alias has an index")
    for key in keys[:-1]:
        target = target.setdefault(str(key), {})
    target[str(keys[-1])] = value
