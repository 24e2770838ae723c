"""Converts the bodies and the values of steps that have a `schema`, so that pydantic reads back what was given."""

import contextlib
import functools
import json
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from typing import Any

from ._errors import argument_error, warn_once
from ._json import MASKED_SECRET, Json, has_iterator, masks_secret, to_json, warn_of_masked_secret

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


class Converter:
    """Converts between the values of one schema and JSON."""

    def __init__(self, schema: Any) -> None:
        self._adapter = _load_adapter(schema)
        self.validate_json = self._adapter.validate_json

    def to_json(self, value: object) -> bytes:
        """Encodes a body. Raises if it does not match."""
        data = self._encode(value, must_match=True)
        warn_of_masked_secret(value, data)
        return data

    def to_jsonable(self, value: object) -> object:
        """Converts the value of a step to the types of JSON, even if it does not match. Raises if it loses a secret."""
        data = self._encode(value, must_match=False)
        if masks_secret(value, data):
            raise ValueError(MASKED_SECRET)
        return json.loads(self._add_defaults(data) if self._has_default_factory else data)

    def _add_defaults(self, data: bytes) -> bytes:
        """Adds the fields that validation fills in, because a factory would give each run another value.

        The given fields keep their form, or their validators would be applied twice.
        """
        try:
            read = self.validate_json(data)
        except ValueError:
            return data
        with contextlib.suppress(ValueError):
            dumped = self._write(self._dump_by_adapter, read)
            filled = to_json(_add_missing(json.loads(data), json.loads(dumped)))
            is_same = self._write(self._dump_by_adapter, self.validate_json(filled)) == dumped
            if is_same and not masks_secret(read, filled):
                return filled
        problem = f"the defaults in a value of type {type(read).__qualname__} cannot be recorded"
        warn_once(f"{problem}: set each field that has a default_factory inside the step")
        return data

    @functools.cached_property
    def _has_default_factory(self) -> bool:
        return any("default_factory" in node for node in _nodes_of(self._adapter.core_schema))

    def _encode(self, value: object, *, must_match: bool) -> bytes:
        """Prefers the plain form, which also has the fields of a subclass and the extra keys of a dictionary.

        Only the adapter knows the serializers in the annotations of a dataclass, a TypedDict or a list. It gets no
        value with an iterator, because the plain form has used that up.
        """
        from pydantic_core import PydanticSerializationError, ValidationError

        data = None
        try:
            read = self.validate_json(data := self._write(_dump_plainly, value))
        except (PydanticSerializationError, UnicodeError, ValidationError):
            if not has_iterator(value):
                with contextlib.suppress(ValueError):
                    self.validate_json(other := self._write(self._dump_by_adapter, value))
                    return other
            if must_match or data is None:
                raise
            return data
        if type(read) is not type(value) and {type(read), type(value)} <= self._classes:
            names = f"a value of type {type(value).__qualname__} is read back as {type(read).__qualname__}"
            warn_once(f"{names}: give each class of the union a Literal field that tells them apart")
        # A model has used its serializers already.
        if hasattr(type(value), "__pydantic_serializer__"):
            return data
        # A comparison may raise too, for example that of two arrays.
        with contextlib.suppress(Exception):
            if read != value and self.validate_json(other := self._write(self._dump_by_adapter, value)) != read:
                return data if has_iterator(value) else other
        return data

    def _dump_by_adapter(self, value: object) -> object:
        return self._adapter.dump_python(value, mode="json", by_alias=True, round_trip=True, warnings=False)

    def _write(self, dump: Callable[[object], object], value: object) -> bytes:
        jsonable = dump(value)
        if self._fields_by_class:
            self._add_read_names(value, jsonable)
        return to_json(jsonable)

    @functools.cached_property
    def _classes(self) -> set[type]:
        return {node["cls"] for node in self._find_class_nodes()}

    def _find_class_nodes(self) -> list[Mapping[str, Any]]:
        return [node for node in _nodes_of(self._adapter.core_schema) if node.get("type") in ("model", "dataclass")]

    @functools.cached_property
    def _fields_by_class(self) -> dict[type, list[_Field]]:
        """Is empty if no field has an alias."""
        found = {node["cls"]: _fields_of(node) for node in self._find_class_nodes()}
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


def _add_missing(given: object, complete: object) -> object:
    """Adds the keys that JSON lacks at any depth. It omits None, which is often a default that its type refuses."""
    if isinstance(given, dict) and isinstance(complete, dict):
        missing = {key: each for key, each in complete.items() if key not in given and each is not None}
        return {key: _add_missing(each, complete.get(key)) for key, each in given.items()} | missing
    if isinstance(given, list) and isinstance(complete, list) and len(given) == len(complete):
        return list(map(_add_missing, given, complete))
    return given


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
        fields.append(_Field(name, field.get("serialization_alias", name), paths))
    return fields


def _put(target: Json, field: _Field, value: object) -> None:
    keys = next((path for path in field.paths if all(isinstance(key, str) for key in path)), None)
    if keys is None:
        return warn_once(f"the field {field.name} is not read back, because its validation_alias has an index")
    for key in keys[:-1]:
        target = target.setdefault(str(key), {})
    target[str(keys[-1])] = value
