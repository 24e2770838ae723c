"""The fixture `node`, which a test backs up, loses and restores with the commands of the runbook."""

import socket
import subprocess

import pytest
from support import PATIENT, ROOT, TIMEOUT_S, until

import phxqueue

PROGRAM = ["node", str(ROOT / "bin/phxqueue")]


class RestorableNode:
    """One node that keeps its address through restores."""

    def __init__(self, folder):
        with socket.create_server(("127.0.0.1", 0)) as probe:
            self._address = f"127.0.0.1:{probe.getsockname()[1]}"
        self.url = f"http://{self._address}"
        self._folder = folder
        self._restores = 0
        self._start()
        self.client = phxqueue.connect(self.url, **PATIENT)

    def run(self, *arguments):
        command = [*PROGRAM, *arguments, "--url", self.url]
        return subprocess.run(command, cwd=self._folder, capture_output=True, text=True, timeout=TIMEOUT_S)

    def back_up(self):
        assert self.run("backup", "create", "backup").returncode == 0

    def restore(self):
        self.kill()
        self._restores += 1
        command = [*PROGRAM, "backup", "restore", "backup", "--hold", "--data", f"data-{self._restores}"]
        subprocess.run(command, cwd=self._folder, check=True, timeout=TIMEOUT_S)
        self._start()

    def resume(self):
        resumed = self.run("backup", "resume")
        assert resumed.returncode == 0, resumed.stdout + resumed.stderr

    def kill(self):
        self._process.kill()
        self._process.wait()

    def _start(self):
        command = [*PROGRAM, "serve", "--listen", self._address, "--data", f"data-{self._restores}"]
        self._process = subprocess.Popen(command, cwd=self._folder)
        until(lambda: self.run("queue", "list").returncode == 0)


@pytest.fixture
def node(tmp_path):
    node = RestorableNode(tmp_path)
    yield node
    node.client.close(timeout_ms=0)
    node.kill()
