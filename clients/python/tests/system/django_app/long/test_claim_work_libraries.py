"""Runs the table of claims with every library."""

import os
import signal
import sys

import pytest
from claim_cases import Cases, WithCommitChecks, WithWork
from claim_handles import HANDLES
from support import TIMEOUT_S

pytestmark = pytest.mark.usefixtures("further_packages")


@pytest.fixture(params=HANDLES)
def library(request):
    return request.param


class TestWithWork(WithWork):
    pass


class TestWithCommitChecks(WithCommitChecks):
    pass


class TestKills(Cases):
    def test_a_kill_in_work_books_once(self, run, flow, start, library):
        flow.sent = flow.queue.send("order")
        worker = start("claim_handles.py", library, flow.url, flow.queue.name, PYTHONPATH=os.pathsep.join(sys.path))
        assert worker.wait(TIMEOUT_S) == -signal.SIGKILL
        assert run(lambda db, message: db.claim(message, db.book)) == ["delivery 1"]
