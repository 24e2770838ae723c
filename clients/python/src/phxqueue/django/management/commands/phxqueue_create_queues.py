"""The command `manage.py phxqueue_create_queues`."""

from django.core.management.base import BaseCommand, CommandError

from ...._errors import PhxQueueError
from ..._project import all_queues
from ..._settings import get_client


class Command(BaseCommand):
    help = "Creates or updates the project's queues, for workers whose API key lacks the right admin."

    def handle(self, *_: object, **__: object) -> None:
        for name, declared in all_queues().items():
            try:
                get_client().create_queue(name, if_exists="update", **declared)
            except PhxQueueError as error:
                raise CommandError(f"cannot create the queue {name}: {error}") from error
            self.stdout.write(f"The queue {name} is up to date.")
