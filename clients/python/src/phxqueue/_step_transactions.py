"""Finds a step inside a transaction of Django, whose rollback would undo its writes but not its record."""

import importlib
import sys

from ._errors import argument_error, mistake, warn_once


def check_no_transaction(step: str) -> None:
    """Refuses a step inside `atomic`. A project without the app "phxqueue.django" may be older, and is only warned."""
    if "django.db.transaction" not in sys.modules:
        return
    django, conf, db = (importlib.import_module(name) for name in ("django", "django.conf", "django.db"))
    if django.VERSION < (4, 1) or not conf.settings.configured:
        return
    blocks = (block for each in db.connections.all(initialized_only=True) for block in each.atomic_blocks)
    # Django exempts the blocks of `TestCase` from its own check of `durable` in the same way.
    if all(getattr(block, "_from_testcase", False) for block in blocks):
        return
    problem = "inside transaction.atomic() would stay recorded after a rollback: open the transaction inside the step"
    if any(app.startswith("phxqueue.django") for app in conf.settings.INSTALLED_APPS):
        raise mistake(argument_error(f'step "{step}" {problem}'))
    warn_once(f"a step {problem}")
