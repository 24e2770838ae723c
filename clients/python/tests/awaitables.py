"""Stand-ins for the awaitable objects of an ORM such as Tortoise."""

import asyncio
import itertools
from dataclasses import dataclass


class Model:
    __module__ = "tortoise.models"


@dataclass
class Row(Model):
    """Awaiting it gives the row itself."""

    id: int

    def __post_init__(self):
        self._awaits = itertools.count()

    def __await__(self):
        assert next(self._awaits) < 100, "the row is awaited for ever"
        yield from ()
        return self


@dataclass
class Query:
    """It does its work only when it is awaited."""

    id: int

    def __await__(self):
        return asyncio.sleep(0, Row(self.id)).__await__()
