"""Runs the table of claims with every library, and with other versions."""

import os
import signal
import subprocess
import sys

import pytest
from claim_cases import Cases, WithCommitChecks, WithWork
from claim_handles import HANDLES, INSERT
from support import ROOT, TIMEOUT_S

from phxqueue.postgres import claim

pytestmark = pytest.mark.usefixtures("further_packages")


@pytest.fixture(params=HANDLES)
def library(request):
    return request.param


class TestWithWork(WithWork):
    pass


class TestWithCommitChecks(WithCommitChecks):
    pass


@pytest.mark.parametrize("library", ["sqlalchemy-connection"])
class TestWithConnections(Cases):
    def test_a_savepoint_whose_transaction_never_commits_books_once(self, run):
        async def handle(db, message):
            with db.savepoint() if db.is_first else db.block():
                await db.claim(message, db.book)

        assert run(handle) == ["delivery 2"]

    def test_the_connection_of_a_session_is_accepted(self, run, flow):
        from sqlalchemy import NullPool, create_engine, orm

        async def handle(_, message):
            with orm.Session(create_engine("postgresql+psycopg://", poolclass=NullPool)) as session, session.begin():
                tx = session.connection()
                claim(tx, message, work=lambda: tx.exec_driver_sql(INSERT, ("booked",)))

        assert (run(handle), flow.errors) == (["booked"], [])


class TestKills(Cases):
    def test_a_kill_in_work_books_once(self, run, flow, start, library):
        flow.sent = flow.queue.send("order")
        worker = start("claim_handles.py", library, flow.url, flow.queue.name, PYTHONPATH=os.pathsep.join(sys.path))
        assert worker.wait(TIMEOUT_S) == -signal.SIGKILL
        assert run(lambda db, message: db.claim(message, db.book)) == ["delivery 1"]


@pytest.mark.parametrize(
    ("tool", "cases"), [("python_databases_old", "TestWith"), ("sqlalchemy_2_1", "TestWith and sqlalchemy")]
)
def test_the_table_passes_with_other_versions(postgres, tool, cases):
    folder = subprocess.check_output(["node", ROOT / "scripts/tools.mjs", tool], text=True)
    command = [sys.executable, "-m", "pytest", "--quiet", "-k", f"{cases} and not other_versions", __file__]
    path = os.pathsep.join([folder, *sys.path])
    subprocess.run(command, env={**os.environ, "PYTHONPATH": path}, check=True, timeout=10 * TIMEOUT_S)
