"""The Python form of worker_program.ts. It takes the same argument and prints the same lines."""

import json
import os
import signal
import sys
import time

import phxqueue

plan = json.loads(sys.argv[1])


def report(event, message):
    # A single write keeps the lines of different threads apart.
    os.write(sys.stdout.fileno(), (json.dumps([event, message.body, message.attempt]) + "\n").encode())


def handle(message):
    report("start", message)
    time.sleep(plan["job_ms"] / 1000)
    report("end", message)


signal.signal(signal.SIGTERM, lambda *_: sys.exit())
with phxqueue.connect(plan["urls"]) as client:
    client.queue(plan["queue"]).work(handle, concurrency=plan["concurrency"], prefetch=plan.get("prefetch", 0)).join()
