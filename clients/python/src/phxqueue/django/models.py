"""Makes `manage.py migrate` install the outbox. Django sends its signal only to an app with a module of this name.

The signal comes before the project's own migrations, which may send, and also where tests turn migrations off.
"""

from django.apps import AppConfig
from django.db.models.signals import pre_migrate

from ._outbox import install
from ._settings import get_settings


def _install_outbox(*, app_config: AppConfig, using: str, **_: object) -> None:
    if app_config.name == __package__ and using == get_settings().database and get_settings().has_outbox:
        install(using)


pre_migrate.connect(_install_outbox)
