"""One real server for all tests. It needs a built checkout."""

import contextlib
import uuid

import pytest
from pools import Pools
from support import PATIENT, TIMEOUT_MS

import phxqueue

pytest_plugins = ["flows", "phxqueue.testing"]


@pytest.fixture(scope="session")
def url(phxqueue_url):
    return phxqueue_url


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


@pytest.fixture
def pools(url, client, tmp_path):
    with contextlib.closing(Pools(url, client, tmp_path)) as pools:
        yield pools
