"""The command `manage.py phxqueue_work`."""

import os
import sys
from argparse import ArgumentParser
from typing import Any

from django.conf import ENVIRONMENT_VARIABLE
from django.core.management.base import BaseCommand, CommandError
from django.db import connections

from ...._command import add_flags, run_pool
from ..._project import all_handlers


class Command(BaseCommand):
    help = "Runs the project's handlers and tasks in a pool of processes, and relays its outbox."

    def add_arguments(self, parser: ArgumentParser) -> None:
        add_flags(parser)

    def handle(self, *_: object, **options: Any) -> None:
        if not os.environ.get(ENVIRONMENT_VARIABLE):
            raise CommandError(f"each process loads the settings itself, so set {ENVIRONMENT_VARIABLE}")
        if not any(handlers._registered for handlers in all_handlers()):
            raise CommandError("there is nothing to run: set PHXQUEUE['HANDLERS'], or use PhxQueue's backend in TASKS")
        connections.close_all()
        sys.exit(run_pool(options, handlers=[], setup="phxqueue.django._worker:setup"))
