"""Runs pools with the handlers of `pool_jobs`."""

import json
import os
import subprocess
import sys
import uuid
from pathlib import Path

from support import TIMEOUT_MS, TIMEOUT_S, until


class Pools:
    """The queues of one test, and the pools that serve them. One lost attempt makes a dead letter."""

    def __init__(self, url, client, folder):
        name, settings = f"q-{uuid.uuid4()}", {"lease_ms": 10 * TIMEOUT_MS, "max_attempts": 1, "keep_results": True}
        self.blocking, self.awaiting, self.patient = (
            client.create_queue(name + suffix, **settings) for suffix in ("", "-async", "-patient")
        )
        self.folder = folder
        path = os.pathsep.join([str(Path(__file__).parent), *sys.path])
        self._env = {**os.environ, "PHXQUEUE_URL": url, "QUEUE": name, "PYTHONPATH": path}
        self._pools = []
        (folder / "events").touch()

    def start(self, *flags, handlers="pool_jobs:handlers"):
        """Returns the parent process."""
        command = [sys.executable, "-m", "phxqueue", "work", handlers, *flags]
        with open(self.folder / "log", "a") as log:
            self._pools.append(
                subprocess.Popen(command, stdout=subprocess.PIPE, stderr=log, cwd=self.folder, env=self._env)
            )
        return self._pools[-1]

    def stop(self):
        """Sends one SIGTERM, and returns the exit status once no process holds the pool's output open."""
        pool = self._pools[-1]
        pool.terminate()
        pool.communicate(timeout=TIMEOUT_S)
        return pool.returncode

    def close(self):
        """Ends the pools of a test that has failed. Only the parent can kill a process that holds the GIL."""
        self.open_gate()
        for pool in self._pools:
            with pool:
                until(lambda pool=pool: pool.terminate() or pool.poll() is not None)
        print(self.log)

    @property
    def log(self):
        return (self.folder / "log").read_text()

    def open_gate(self):
        (self.folder / "gate").touch()

    def events(self, event, sent=None):
        lines = map(json.loads, (self.folder / "events").read_text().split("\n")[:-1])
        return [line for line in lines if line["event"] == event and (sent is None or line["id"] == sent.id)]

    def run(self, queue, body, **options):
        """Sends a message, and returns it with the id of its process once its handler has started."""
        sent = queue.send(body, **options)
        return sent, until(lambda: self.events("start", sent))[0]["pid"]


def is_running(pid):
    try:
        os.kill(pid, 0)
    except ProcessLookupError:
        return False
    return True


def result(queue, sent, **options):
    return queue.result(sent.id, timeout_ms=TIMEOUT_MS, **options)
