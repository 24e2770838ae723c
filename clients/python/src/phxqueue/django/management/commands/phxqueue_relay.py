"""The command `manage.py phxqueue_relay`."""

import contextlib
import logging
import signal
import threading

from django.core.management.base import BaseCommand, CommandError

from ...._errors import PhxQueueError
from ...._platform import WAIT_SLICE_S
from ...._pool.protocol import LOG_FORMAT
from ..._relay import running_relay
from ..._settings import get_client, get_settings
from ..._worker import create_queues


class Command(BaseCommand):
    help = "Relays the outbox without running any handler, until SIGTERM or Ctrl-C. phxqueue_work has its own relay."

    def handle(self, *_: object, **__: object) -> None:
        if not get_settings().has_outbox:
            raise CommandError("there is no outbox to relay: it needs PostgreSQL, and PHXQUEUE['OUTBOX'] not False")
        # This does nothing if the project has configured logging.
        logging.basicConfig(format=LOG_FORMAT)
        signal.signal(signal.SIGTERM, signal.default_int_handler)
        with contextlib.suppress(KeyboardInterrupt):
            try:
                create_queues(get_client())
            except PhxQueueError as error:
                raise CommandError(error) from error
            with running_relay(get_client()):
                while True:
                    threading.Event().wait(WAIT_SLICE_S)
