"""Fixtures that start pools."""

import contextlib
import os
import subprocess
import sys
from pathlib import Path

import pytest
from pools import Pools

pytest.register_assert_rewrite("pool_checks")


@pytest.fixture
def pools(url, client, tmp_path):
    with contextlib.closing(Pools(url, client, tmp_path)) as pools:
        yield pools


@pytest.fixture
def start(url, queue, tmp_path):
    pools = []

    def start(*arguments):
        command = [sys.executable, "-m", "phxqueue", "work", "--queue", queue.name, *arguments]
        path = os.pathsep.join([str(Path(__file__).parent), *sys.path])
        env = {**os.environ, "PHXQUEUE_URL": url, "QUEUE": queue.name, "PYTHONPATH": path}
        pipe = subprocess.PIPE
        pools.append(subprocess.Popen(command, stdout=pipe, stderr=pipe, text=True, cwd=tmp_path, env=env))
        return pools[-1]

    yield start
    for pool in pools:
        with pool:
            pool.kill()
