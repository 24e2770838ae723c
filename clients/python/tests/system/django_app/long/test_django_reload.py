"""Hooks and `--reload` under `manage.py phxqueue_work`."""

import pytest
from django_pool_setup import stop
from project.models import Entry
from support import TIMEOUT_MS, until

JOBS = """import phxqueue
from project.models import Entry
handlers = phxqueue.Handlers()
handlers.on("{queue}")(lambda message: {version})
handlers.on_start(lambda: Entry.objects.create(text="start {version}"))
handlers.on_stop(lambda: Entry.objects.acreate(text="stop {version}"))
"""


@pytest.mark.usefixtures("admin", "configure")
def test_hooks_use_the_orm_and_a_reload_outlasts_a_syntax_error(start, tmp_path, queue):
    settings = 'from project.settings import *\nPHXQUEUE["HANDLERS"] = ["own_jobs:handlers"]'
    (tmp_path / "own_settings.py").write_text(settings)
    (jobs := tmp_path / "own_jobs.py").write_text(JOBS.format(queue=queue.name, version=1))
    pool = start("-m", "django", "phxqueue_work", "--reload", "--settings", "own_settings", "--pythonpath", tmp_path)
    assert queue.result(queue.send(0).id, timeout_ms=TIMEOUT_MS) == 1
    jobs.write_text("(")
    until(lambda: "waiting for a change" in pool.output.read_text())
    jobs.write_text(JOBS.format(queue=queue.name, version=2))
    assert queue.result(queue.send(0).id, timeout_ms=TIMEOUT_MS) == 2
    assert stop(pool) == 0
    assert [entry.text for entry in Entry.objects.order_by("id")] == ["start 1", "stop 1", "start 2", "stop 2"]
