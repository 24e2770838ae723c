"""Runs the recipe "Follow or cancel a job" of the guide to Django."""

import re
from unittest.mock import Mock

from django.db import transaction
from support import ROOT

import phxqueue


def test_the_recipe_cancels_a_tenants_jobs_and_frees_their_key(admin, queue):
    recipe = {"phxqueue": phxqueue, "transaction": transaction}
    page = (ROOT / "docs/guide/django.md").read_text()
    exec("".join(re.findall(r"^```python\n(def (?:selector|cancel)\(.*?)^```", page, re.M | re.S)), recipe)
    queue.update(strict_order=True)
    dead, waiting, wanted, unsent = (Mock(id=id, project="p", customer="c") for id in range(4))
    for job in (dead, waiting, wanted):
        queue.send(job.id, **recipe["selector"](job))
    queue.receive()[0].nack(dead=True)
    for job in (unsent, waiting, dead):
        recipe["cancel"](queue, job)
    assert [message.body for message in queue.receive(wait_ms=10_000)] == [wanted.id]
