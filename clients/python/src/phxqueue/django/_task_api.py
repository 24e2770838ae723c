"""The names of Django's task framework. Django 5.2 gets it from the package django-tasks."""

import importlib
from typing import Any

import django
from django.conf import settings

_HAS_BACKPORT = any(app.partition(".")[0] == "django_tasks" for app in settings.INSTALLED_APPS)
_PACKAGE = "django_tasks" if _HAS_BACKPORT or django.VERSION < (6,) else "django.tasks"


def _load(module: str) -> Any:
    try:
        return importlib.import_module(_PACKAGE + module)
    except ModuleNotFoundError as cause:
        raise ImportError("with Django 5.2, tasks need the package django-tasks, in version 0.12 or newer") from cause


_base, _exceptions = _load(".base"), _load(".exceptions")

task_backends = _load("").task_backends
signals = _load(".signals")
normalize_json = (_load(".utils") if _PACKAGE == "django_tasks" else _base).normalize_json
BaseTaskBackend: Any = _load(".backends.base").BaseTaskBackend
Task: Any = _base.Task
TaskContext: Any = _base.TaskContext
TaskError: Any = _base.TaskError
TaskResult: Any = _base.TaskResult
Status: Any = _base.TaskResultStatus
InvalidTask: type[Exception] = getattr(_exceptions, "InvalidTask", None) or _exceptions.InvalidTaskError
TaskResultDoesNotExist: type[Exception] = _exceptions.TaskResultDoesNotExist
