"""Sends and handles numbered messages until standard input ends.

test/system/clients/long/python.test.ts kills nodes meanwhile.
"""

import sys
import threading
from concurrent.futures import ThreadPoolExecutor

from support import TIMEOUT_MS, until

import phxqueue

KEYS = [f"key-{number}" for number in range(10)]
BATCH = 3
PHASE_MESSAGES = 100
handled = {key: [] for key in KEYS}
is_over = threading.Event()


def send(key):
    sent = 0
    while not is_over.is_set():
        until(lambda sent=sent: sent - len(handled[key]) < 10)
        sent += len(queue.send_batch({"body": sent + at, "key": key} for at in range(BATCH)))
    return sent


def count_handled():
    return sum(map(len, handled.values()))


with phxqueue.connect(sys.argv[1:], timeout_ms=TIMEOUT_MS) as client, ThreadPoolExecutor(len(KEYS)) as threads:
    queue = client.create_queue("payments", partitions=4, lease_ms=60_000)
    queue.work(lambda message: handled[message.key].append(message.body), concurrency=len(KEYS))
    counts = threads.map(send, KEYS)
    try:
        for phase, _ in enumerate(sys.stdin, 1):
            goal = count_handled() + PHASE_MESSAGES
            until(lambda goal=goal: count_handled() >= goal)
            print("phase", phase)
    finally:
        is_over.set()
    counts = list(counts)
    until(lambda: queue.info()["groups"][0]["acknowledged"] >= sum(counts))
    assert queue.info()["sent"] == sum(counts)

assert list(handled.values()) == [list(range(count)) for count in counts]
print(sum(counts), "messages, each once and in order")
