"""The module `phxqueue.testing`. All other tests use its server."""

import shutil

import pytest

from phxqueue import testing


@pytest.mark.parametrize("run", [1, 2])
def test_the_client_fixture_leaves_no_queues_for_the_next_test(phxqueue_client, run):
    assert not {"a-dead", "b-jobs"} & {queue["name"] for queue in phxqueue_client.list_queues()}
    phxqueue_client.create_queue("a-dead")
    phxqueue_client.create_queue("b-jobs", dead_letter_queue="a-dead", protected=True).send(run)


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
