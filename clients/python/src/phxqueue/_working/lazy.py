"""Attributes that few messages need. Each object that a message keeps alive costs time in the garbage collector."""

from collections.abc import Callable
from typing import Generic, TypeVar

Value = TypeVar("Value")


class Lazy(Generic[Value]):
    """Creates an attribute at its first use. Unlike with `cached_property`, racing threads get the same value."""

    def __init__(self, create: Callable[[], Value]) -> None:
        self._create = create

    def __set_name__(self, owner: type, name: str) -> None:
        self._name = name

    def __get__(self, instance: object, owner: type) -> Value:
        # Tools such as `mock.create_autospec` read the attribute from the class.
        attributes: dict[str, Value] = {} if instance is None else vars(instance)
        return attributes.setdefault(self._name, self._create())
