"""The module `phxqueue.testing`. All other tests use its server."""

import shutil
import subprocess
import sys

import pytest
from support import TIMEOUT_S, full_tier, until

from phxqueue import testing


@pytest.mark.parametrize("run", [1, 2])
def test_the_client_fixture_leaves_no_queues_for_the_next_test(phxqueue_client, run):
    assert not {"a-dead", "b-jobs"} & {queue["name"] for queue in phxqueue_client.list_queues()}
    phxqueue_client.create_queue("a-dead")
    phxqueue_client.create_queue("b-jobs", dead_letter_queue="a-dead").send(run)


@full_tier
def test_the_server_deletes_its_data_when_the_tests_are_killed(tmp_path, monkeypatch):
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    code = "from phxqueue.testing import start_server; server = start_server(); print(server.url, flush=True); input()"
    with subprocess.Popen([sys.executable, "-c", code], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as program:
        assert program.stdout.readline().startswith(b"http://127.0.0.1:")
        assert list(tmp_path.glob("phxqueue-*"))
        program.kill()
        program.wait(TIMEOUT_S)
    until(lambda: not list(tmp_path.glob("phxqueue-*")))


def test_a_missing_server_is_explained(tmp_path, monkeypatch):
    node = shutil.which("node")
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(testing, "__file__", str(tmp_path / "testing.py"))
    monkeypatch.setattr(shutil, "which", {"node": node}.get)
    with pytest.raises(RuntimeError, match="install the npm package phxqueue"):
        testing.start_server()
    monkeypatch.setattr(shutil, "which", {}.get)
    with pytest.raises(RuntimeError, match=r"needs Node\.js"):
        testing.start_server()
