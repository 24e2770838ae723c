"""One real server for all tests. It needs a built checkout."""

import json
import subprocess
import uuid
from pathlib import Path

import pytest
from support import PATIENT, TIMEOUT_MS

import phxqueue

SERVER = """
import { startServer } from 'phxqueue/testing';
const { url, stop } = await startServer();
console.log(JSON.stringify(url));
process.stdin.resume().on('end', stop);"""


@pytest.fixture(scope="session")
def url():
    command = ["node", "--input-type=module", "--eval", SERVER]
    with subprocess.Popen(
        command, cwd=Path(__file__).parents[3], stdin=subprocess.PIPE, stdout=subprocess.PIPE
    ) as node:
        yield json.loads(node.stdout.readline())


@pytest.fixture
def client(url):
    client = phxqueue.connect(url, **PATIENT)
    yield client
    client.close(timeout_ms=0)


@pytest.fixture
def queue(client):
    """A new queue, whose leases never expire and whose retries do not wait."""
    settings = {"lease_ms": 10 * TIMEOUT_MS, "backoff_min_ms": 0, "backoff_max_ms": 0, "keep_results": True}
    return client.create_queue(f"q-{uuid.uuid4()}", **settings)
