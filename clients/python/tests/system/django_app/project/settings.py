"""The settings of the tests' project. Its processes find the servers through the environment."""

POSTGRES = {"ENGINE": "django.db.backends.postgresql", "NAME": "postgres"}

DATABASES = {
    "default": {**POSTGRES, "OPTIONS": {"pool": {"min_size": 2, "max_size": 2}}},
    "persistent": {**POSTGRES, "CONN_MAX_AGE": None},
    "lite": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"},
}
DEFAULT_AUTO_FIELD = "django.db.models.BigAutoField"
INSTALLED_APPS = ["phxqueue.django", "project"]
LOGGING_CONFIG = None
PHXQUEUE = {"HANDLERS": "project.jobs:handlers"}
TASKS = {"default": {"BACKEND": "phxqueue.django.TaskBackend", "QUEUES": ["default", "mail"]}}
