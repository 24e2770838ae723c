"""Runs the table of claims with every library, and with other versions."""

import os
import signal
import subprocess
import sys

import pytest
from claim_cases import Cases, WithCommitChecks, WithCommitInWork, WithStrictClient, WithWork
from claim_databases import DATABASES
from claim_handles import HANDLES, INSERT
from own_claim_cases import OwnCases, OwnTransaction, Pools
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


class TestWithCommitInWork(WithCommitInWork):
    pass


class TestWithStrictClient(WithStrictClient):
    pass


@pytest.mark.parametrize("library", DATABASES)
class TestWithOwnTransaction(OwnTransaction):
    pass


@pytest.mark.parametrize("library", [name for name in DATABASES if name != "django"])
class TestWithPools(Pools):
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


class Kills(Cases):
    @pytest.fixture
    def kill(self, flow, start, library):
        def kill(*statements):
            flow.sent = flow.queue.send("order")
            arguments = (library, flow.url, flow.queue.name, *statements)
            worker = start(self.program, *arguments, PYTHONPATH=os.pathsep.join(sys.path))
            assert worker.wait(TIMEOUT_S) == -signal.SIGKILL

        return kill

    def test_a_kill_in_work_books_once(self, run, kill):
        kill()
        assert run(lambda db, message: db.claim(message, db.book)) == ["delivery 1"]

    def test_a_kill_after_a_commit_in_work_makes_a_dead_letter(self, run, kill):
        kill("commit")
        assert run(lambda db, message: db.claim(message, db.book), "partly_committed") == ["killed"]


class TestKills(Kills):
    program = "claim_handles.py"


@pytest.mark.parametrize("library", [name for name in DATABASES if name != "django"])
class TestKillsInOwnTransaction(Kills, OwnCases):
    program = "claim_databases.py"


@pytest.mark.parametrize(
    ("tool", "cases"), [("python_databases_old", "TestWith"), ("sqlalchemy_2_1", "TestWith and sqlalchemy")]
)
def test_the_table_passes_with_other_versions(postgres, tool, cases):
    folder = subprocess.check_output(["node", ROOT / "scripts/tools.mjs", tool], text=True)
    command = [sys.executable, "-m", "pytest", "--quiet", "-k", f"{cases} and not other_versions", __file__]
    path = os.pathsep.join([folder, *sys.path])
    subprocess.run(command, env={**os.environ, "PYTHONPATH": path}, check=True, timeout=10 * TIMEOUT_S)
