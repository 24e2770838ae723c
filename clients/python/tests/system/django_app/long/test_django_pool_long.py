"""The slow tests of Django under the commands that run a pool or a relay."""

import pytest
from django_pool_setup import stop
from project.models import Entry
from support import TIMEOUT_MS, stored, until

from phxqueue.django import send

pytestmark = pytest.mark.usefixtures("admin", "configure")


def test_a_module_with_models_loads_under_python_m_phxqueue(start, queue):
    Entry.objects.create(text="one")
    pool = start("-m", "phxqueue", "work", "project.jobs:count", "--queue", queue.name, "--concurrency", "5")
    sent = queue.send_batch({"body": number} for number in range(10))
    assert [queue.result(each.id, timeout_ms=TIMEOUT_MS) for each in sent] == [1] * 10
    assert stop(pool) == 0


def test_a_module_may_set_django_up_itself_and_without_the_app(start, queue, tmp_path):
    (tmp_path / "own_setup.py").write_text(
        """import threading, django.conf, django.db
database = {"ENGINE": "django.db.backends.postgresql", "NAME": "postgres"}
django.conf.settings.configure(DATABASES={"default": {**database, "OPTIONS": {"pool": {"min_size": 1, "max_size": 1}}}})
django.setup()
django.db.connection.ensure_connection()
together = threading.Barrier(3)

def handle(message):
    together.wait()
    return django.db.connection.cursor().execute("select 1").fetchone()[0] * message.attempt
"""
    )
    flags = ["--queue", queue.name, "--concurrency", "3"]
    pool = start("-m", "phxqueue", "work", "own_setup:handle", *flags, cwd=tmp_path, DJANGO_SETTINGS_MODULE="absent")
    sent = queue.send_batch({"body": number} for number in range(3))
    assert [queue.result(each.id, timeout_ms=TIMEOUT_MS) for each in sent] == [1] * 3
    assert stop(pool) == 0


def test_a_function_without_django_is_not_stopped_by_settings_that_do_not_load(start, queue):
    pool = start("-m", "phxqueue", "work", "builtins:repr", "--queue", queue.name, DJANGO_SETTINGS_MODULE="absent")
    assert queue.name in queue.result(queue.send(1).id, timeout_ms=TIMEOUT_MS)
    assert stop(pool) == 0


def test_a_function_whose_module_imports_django_is_stopped_by_settings_that_do_not_load(start, queue):
    handler = "django.utils.encoding:force_str"
    pool = start("-m", "phxqueue", "work", handler, "--queue", queue.name, DJANGO_SETTINGS_MODULE="absent")
    assert pool.wait() == 1
    assert "correct its settings, or unset DJANGO_SETTINGS_MODULE" in pool.output.read_text()


def test_a_module_with_models_says_which_variable_is_missing(start):
    pool = start("-m", "phxqueue", "work", "project.jobs:handlers", DJANGO_SETTINGS_MODULE=None)
    assert pool.wait() == 1
    assert "DJANGO_SETTINGS_MODULE" in pool.output.read_text()


def test_the_relay_runs_alone_until_sigterm(start, client, queue, admin):
    send(queue.name, 1)
    relay = start("-m", "django", "phxqueue_relay")
    assert until(lambda: stored(client, queue)) == ["1"]
    assert stop(relay) == 0
    assert admin.execute("select from phxqueue.relay").fetchone() is None
