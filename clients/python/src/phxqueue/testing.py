"""A throw-away server for the tests of an application.

With `pytest_plugins = ["phxqueue.testing"]` in `conftest.py`, pytest gets the fixtures `phxqueue_url` and
`phxqueue_client`.
"""

from __future__ import annotations

import importlib.util
import os
import shutil
import subprocess
from collections.abc import Iterator

from ._client import Client, connect
from ._options import read_integer

__all__ = ["Server", "start_server"]

# The program finds the npm package from one of several files. Its input also ends if the tests are killed.
_PROGRAM = """
const { createRequire } = require('node:module');
const [port, ...files] = process.argv.slice(1);
const [path] = files.flatMap((file) => {
  try { return createRequire(file).resolve('phxqueue/testing'); } catch { return []; }
});
(async () => {
  if (path === undefined) throw new Error('install the npm package phxqueue, in the project or globally');
  const { startServer } = require(path);
  const { url, stop } = await startServer({ port: Number(port) });
  const end = () => stop().then(() => process.exit());
  process.stdin.on('data', end).on('end', end);
  console.log(url);
})().catch((error) => console.log(error.message.replaceAll('\\n', ' ')));"""


class Server:
    """A server that `start_server` has started. `with` stops it."""

    def __init__(self, url: str, process: subprocess.Popen[str]) -> None:
        self.url = url
        """The URL to pass to `connect`."""
        self._process = process

    def stop(self) -> None:
        """Stops the server and deletes its data. It may be called more than once."""
        if self._process.returncode is None:
            # Closing the pipe would not do, because a forked process may hold it too.
            self._process.communicate("\n")

    def __enter__(self) -> Server:
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()


def start_server(*, port: int = 0) -> Server:
    """Starts a real single-node server on 127.0.0.1, by default on a free port, and returns once it is ready.

    It needs Node.js and the npm package `phxqueue`, either in the project or with its command on the PATH. The server
    has a temporary data folder, and stops when the caller's process ends.
    """
    port = read_integer("port", port, 0, 65_535, 0)
    if (node := shutil.which("node")) is None:
        raise RuntimeError("the test server needs Node.js, but `node` is not on the PATH")
    files = [os.path.realpath(file) for file in ("package.json", shutil.which("phxqueue"), __file__) if file]
    command, pipe = [node, "--input-type=commonjs", "--eval", _PROGRAM, str(port), *files], subprocess.PIPE
    process = subprocess.Popen(command, stdin=pipe, stdout=pipe, text=True)
    assert process.stdout is not None
    server = Server(process.stdout.readline().strip(), process)
    if not server.url.startswith("http://"):
        server.stop()
        raise RuntimeError(f"cannot start the test server: {server.url or 'Node.js has ended'}")
    return server


if importlib.util.find_spec("pytest") is not None:
    import pytest

    @pytest.fixture(scope="session")
    def phxqueue_url() -> Iterator[str]:
        """The URL of a server that all tests share."""
        with start_server() as server:
            yield server.url

    @pytest.fixture
    def phxqueue_client(phxqueue_url: str) -> Iterator[Client]:
        """A client of that server. After the test, its workers are closed and all queues are deleted."""
        client = connect(phxqueue_url)
        yield client
        client.close(timeout_ms=0)
        with connect(phxqueue_url) as client:
            queues = client.list_queues()
            # A queue cannot be deleted while it takes the dead letters of another.
            while queues:
                targets = {queue.get("dead_letter_queue") for queue in queues}
                for name in {queue["name"] for queue in queues} - targets:
                    client.queue(name).delete()
                queues = [queue for queue in queues if queue["name"] in targets]
