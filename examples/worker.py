"""A worker that uses only Python's standard library. It ships the orders that order_service.ts accepts.

    python3 examples/worker.py

Start it several times to share the work. It reads PHXQUEUE_URL and PHXQUEUE_API_KEY, and stops on Ctrl-C.
"""

import contextlib
import http.client
import json
import os
import sys
import threading
import time
import urllib.error
import urllib.request
import uuid

QUEUE_URL = os.environ.get("PHXQUEUE_URL", "http://127.0.0.1:7400") + "/v1/queues/orders"
API_KEY = os.environ.get("PHXQUEUE_API_KEY")
WAIT_MS = 20_000


def call(path: str, body: dict) -> dict:
    """Posts to the queue, and repeats the request while the server is unreachable or overloaded."""
    headers = {"Content-Type": "application/json"}
    if API_KEY:
        headers["Authorization"] = f"Bearer {API_KEY}"
    request = urllib.request.Request(QUEUE_URL + path, json.dumps(body).encode(), headers)
    while True:
        try:
            with urllib.request.urlopen(request, timeout=WAIT_MS / 1000 + 30) as reply:
                return json.load(reply)
        except urllib.error.HTTPError as error:
            problem = error.read().decode()
            if error.code != 429 and error.code < 500:
                sys.exit(problem)
        except (OSError, http.client.HTTPException) as error:
            problem = str(error)
        print(f"retrying: {problem}", file=sys.stderr)
        time.sleep(1)


@contextlib.contextmanager
def extending(receipts: list, lease_ms: int):
    """Extends a lease from another thread while the block runs, so that slow work keeps its message."""
    done = threading.Event()

    def extend() -> None:
        # Two thirds of the lease are left for a failover.
        while not done.wait(lease_ms / 3000):
            [result] = call("/extend", {"receipts": receipts, "lease_ms": lease_ms})["results"]
            if "error" in result and not result["error"]["retryable"]:
                if not done.is_set():
                    print(f"another worker may get this message: {result['error']['detail']}", file=sys.stderr)
                return

    threading.Thread(target=extend, daemon=True).start()
    try:
        yield
    finally:
        done.set()


def ship(order: dict) -> None:
    """Does the work. It must be idempotent, because a message can arrive more than once."""
    print(f"shipped order {order['id']} to {order['customer']}", flush=True)


def main() -> None:
    while True:
        # With the same request_id, a repeated request returns the same lease and costs the message no attempt.
        receive = {"group": "shipping", "wait_ms": WAIT_MS, "request_id": str(uuid.uuid4())}
        reply = call("/receive", receive)
        for message in reply["messages"]:
            receipts = [message["receipt"]]
            try:
                with extending(receipts, reply["lease_ms"]):
                    ship(json.loads(message["body"]))
            except Exception as error:
                call("/nack", {"receipts": receipts, "reason": repr(error)[:200]})
            else:
                call("/ack", {"receipts": receipts})


if __name__ == "__main__":
    try:
        main()
    except KeyboardInterrupt:
        pass
