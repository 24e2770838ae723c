"""Lets the integration of a framework manage resources for undos, which run apart from their handler."""

from collections.abc import Callable
from contextvars import ContextVar
from dataclasses import dataclass


@dataclass(frozen=True)
class Resources:
    """What the integration provides to each call of a handler, such as database connections."""

    # Decorates an undo, so that it gets them too.
    provide: Callable[[Callable[..., object]], Callable[..., object]]
    # Gives back those of a thread that blocks until the undos are over, because these may need them.
    give_back: Callable[[], object]


resources: ContextVar[Resources | None] = ContextVar("phxqueue_resources", default=None)
"""The integration sets this for the duration of a handler."""
