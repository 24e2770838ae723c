"""Sends through Django's outbox to `phxqueue_work`, and prints "done". The variables of libpq name the database."""

import os
import subprocess
import sys
import tempfile
from pathlib import Path

import phxqueue
from phxqueue.testing import start_server

SETTINGS = """
INSTALLED_APPS = ["phxqueue.django"]
DATABASES = {"default": {"ENGINE": "django.db.backends.postgresql", "NAME": "postgres"}}
PHXQUEUE = {"URL": URL, "HANDLERS": ["jobs:handlers"], "OUTBOX": True}
"""
JOBS = """
import phxqueue
handlers = phxqueue.Handlers()
handlers.on("jobs")(lambda message: print(message.body, flush=True))
"""
SEND = """
import django
django.setup()
from django.core.management import call_command
from phxqueue.django import send
call_command("migrate", verbosity=0)
with django.db.transaction.atomic():
    send("jobs", "relayed")
"""

with start_server() as server, phxqueue.connect(server.url) as client, tempfile.TemporaryDirectory() as folder:
    jobs = client.create_queue("jobs")
    Path(folder, "settings.py").write_text(f"URL = {server.url!r}{SETTINGS}")
    Path(folder, "jobs.py").write_text(JOBS)
    os.environ["PYTHONPATH"] += os.pathsep + folder
    os.environ["DJANGO_SETTINGS_MODULE"] = "settings"
    subprocess.run([sys.executable, "-c", SEND], check=True)
    assert list(jobs.peek()) == []
    pool = subprocess.Popen([sys.executable, "-m", "django", "phxqueue_work"], stdout=subprocess.PIPE, text=True)
    assert pool.stdout.readline() == "relayed\n"
    pool.kill()
    # The output ends once the orphaned process has ended too.
    pool.communicate()
print("done")
