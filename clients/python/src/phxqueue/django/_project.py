"""Finds the handlers and queues that a project's settings name."""

import importlib
from typing import Any

from django.conf import settings
from django.core.exceptions import ImproperlyConfigured

from .._handlers import Handlers
from .._json import Json
from ._settings import get_settings


def load_handlers(reference: str) -> Handlers:
    """Imports an element of PHXQUEUE["HANDLERS"]."""
    module, _, path = reference.partition(":")
    found: object = importlib.import_module(module)
    for name in path.split("."):
        found = getattr(found, name, None)
    if not isinstance(found, Handlers):
        raise ImproperlyConfigured(f"PHXQUEUE['HANDLERS'] names {reference!r}, which is not a phxqueue.Handlers")
    return found


def all_handlers() -> list[Handlers]:
    """Returns the handlers of the project, and those that run its tasks."""
    return [*map(load_handlers, get_settings().handlers), *(backend.make_handlers() for backend in task_backends())]


def all_queues() -> dict[str, Json]:
    """Returns the queues that workers create, with their settings, in the order of their creation."""
    queues = dict(get_settings().queues)
    for backend in task_backends():
        queues.update(backend.declare_queues())
    return queues


def task_backends() -> list[Any]:
    """Returns the backends of the setting TASKS that use PhxQueue."""
    # Without this setting, Django 5.2 may have no task framework.
    if not settings.is_overridden("TASKS"):
        return []
    from ._task_backend import own_backends

    return own_backends()
