"""Starts the workers of both systems in the current folder, measures them in turn, and prints the rounds as JSON."""

import contextlib
import json
import math
import os
import signal
import subprocess
import sys
import time
import uuid
from pathlib import Path

import celery_app
import job

import phxqueue

plan = json.loads(sys.argv[1])
PADDING = "x" * 60
WAIT_S = 120


class System:
    """One queue and its worker. `case` is a `Case` of celery.ts."""

    def __init__(self, stack, name, case, arguments):
        self.result = {"system": name, "case": case, "rates": [], "latencies_ms": []}
        self._records = Path(f"{self.queue}.records")
        self._records.touch()
        env = {**os.environ, "QUEUE": self.queue, "RECORDS": str(self._records)}
        self._worker = stack.enter_context(subprocess.Popen([sys.executable, *arguments], env=env, stdout=sys.stderr))
        stack.callback(self._worker.terminate)

    def take_records(self, count):
        """Waits until `count` jobs have run, and returns their times."""
        until = time.monotonic() + WAIT_S
        while self._records.stat().st_size < count * job.RECORD.size:
            if time.monotonic() > until or self._worker.poll() is not None:
                sys.exit(f"the worker of {self.queue} does not finish its jobs")
            time.sleep(0.05)
        records = list(job.RECORD.iter_unpack(self._records.read_bytes()))
        os.truncate(self._records, 0)
        return records

    def drain(self, count):
        """Returns the rate at which the worker runs a backlog, without its first and last tenth."""
        gate = Path(uuid.uuid4().hex)
        try:
            self.fill([[0, str(gate), PADDING]] * count)
        finally:
            gate.touch()
        times = sorted(ran_at for _, ran_at in self.take_records(count))[count // 10 : -count // 10]
        return (len(times) - 1) / (times[-1] - times[0])

    def time_single_jobs(self, count, rate):
        """Returns the time from each call that sends to the start of its job."""
        for _ in range(count):
            self.send([sent_at := time.monotonic(), None, PADDING])
            time.sleep(max(0, sent_at + 1 / rate - time.monotonic()))
        return [1000 * (ran_at - sent_at) for sent_at, ran_at in self.take_records(count)]


class PhxQueue(System):
    def __init__(self, stack, case):
        self.queue = f"phxqueue-{uuid.uuid4().hex}"
        self._queue = stack.enter_context(phxqueue.connect(os.environ["PHXQUEUE_URL"])).create_queue(self.queue)
        flags = case["pool_flags"]
        super().__init__(stack, "PhxQueue", case, ["-m", "phxqueue", "work", "phxqueue_app:handlers", *flags])

    def send(self, body):
        self._queue.send(body)

    def fill(self, bodies):
        self._queue.send_batch({"body": body} for body in bodies)


class Celery(System):
    def __init__(self, stack, case):
        self.queue = f"celery-{uuid.uuid4().hex}"
        self._task = celery_app.make_app(self.queue).tasks["job"]
        self._unconfirmed_task = celery_app.make_app(self.queue, confirms=False).tasks["job"]
        flags = list(case["celery_flags"])
        flags += ["--without-gossip", "--without-mingle", "--without-heartbeat", f"--hostname={self.queue}"]
        super().__init__(stack, "Celery", case, ["-m", "celery", "--quiet", "--app=celery_app", "worker", *flags])

    def send(self, body):
        self._task.delay(*body)

    def fill(self, bodies):
        """Only the last send is confirmed, which saves time that is not measured."""
        for body in bodies[1:]:
            self._unconfirmed_task.delay(*body)
        self.send(bodies[0])


def main():
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    with contextlib.ExitStack() as stack:
        systems = [kind(stack, case) for case in plan["cases"] for kind in (PhxQueue, Celery)]
        for system in systems:
            system.drain(plan["items"] // 2)
            system.time_single_jobs(plan["items"] // 4, math.inf)
        for turn in range(plan["rounds"]):
            for system in systems if turn % 2 else systems[::-1]:
                system.result["rates"].append(system.drain(plan["items"]))
                system.result["latencies_ms"] += system.time_single_jobs(plan["sends"], plan["rate"])
        print(json.dumps([system.result for system in systems]))


main()
