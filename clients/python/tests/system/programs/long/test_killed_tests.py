"""The server of `phxqueue.testing` in a program that is killed."""

import subprocess
import sys

from support import TIMEOUT_S, until


def test_the_server_deletes_its_data_when_the_tests_are_killed(tmp_path, monkeypatch):
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    code = "from phxqueue.testing import start_server; server = start_server(); print(server.url, flush=True); input()"
    with subprocess.Popen([sys.executable, "-c", code], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as program:
        assert program.stdout.readline().startswith(b"http://127.0.0.1:")
        assert list(tmp_path.glob("phxqueue-*"))
        program.kill()
        program.wait(TIMEOUT_S)
    until(lambda: not list(tmp_path.glob("phxqueue-*")))
