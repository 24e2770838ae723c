"""A producer and a consumer for the store of etc/. They use HTTP, and the classes that protoc makes of comm.proto.

python store_client.py send HOST:PORT,...   adds each line of standard input to the queue
python store_client.py work HOST:PORT,...   prints each item
"""

import http.client
import secrets
import sys
import time
import urllib.request
from collections import deque
from typing import TypeVar

from comm_pb2 import AddRequest, AddResponse, GetRequest, GetResponse, QItem

# These ids are those of etc/topicconfig.conf and etc/storeconfig.conf.
TOPIC_ID = 1000
QUEUE = {"topic_id": TOPIC_ID, "store_id": 1, "queue_id": 0}
PUB_ID = 1
HANDLE_ID = 1
CONSUMER_GROUP_ID = 1

NO_CURSOR = 2**64 - 1
ALL_CONSUMER_GROUPS = 2**64 - 1
SESSION_SERVED = 1
SESSION_STANDBY = 2

OK = 0
NOT_MASTER = 10102
TEMPORARY_FAILURES = {
    NOT_MASTER: "another replica is the master",
    10105: "there is no master",
    -1: "the server or the connection has failed",
    -202: "the request has timed out",
    -10312: "replication has failed",
    -10318: "replication has timed out",
    -10319: "the store is full or overloaded",
}

WAIT_MS = 2_000
TIMEOUT_S = 10
ATTEMPTS_MAX = 120

Reply = TypeVar("Reply", AddResponse, GetResponse)


class Failed(Exception):
    """The store has refused a request, or has not confirmed it."""


class Store:
    """Calls the master among the replicas of one store."""

    def __init__(self, addresses: list[str]) -> None:
        self.replicas = deque(addresses)
        self.master = addresses[0]

    def call(self, method: str, request: AddRequest | GetRequest, reply_type: type[Reply]) -> Reply:
        """Repeats a request until it has succeeded. Raises Failed if it cannot."""
        for _ in range(ATTEMPTS_MAX):
            code, body = self.post(method, request)
            if code == OK:
                return reply_type.FromString(body)
            if code not in TEMPORARY_FAILURES:
                raise Failed(f"{method} was refused with the return code {code}")
            if code == NOT_MASTER:
                redirect = reply_type.FromString(body).redirect_addr
                self.master = f"{redirect.ip}:{redirect.port}"
            else:
                print(f"{method} failed, trying again: {TEMPORARY_FAILURES[code]}", file=sys.stderr)
                self.replicas.rotate(-1)
                self.master = self.replicas[0]
            time.sleep(0.5)
        raise Failed(f"{method} failed {ATTEMPTS_MAX} times, and may or may not have taken effect")

    def post(self, method: str, request: AddRequest | GetRequest) -> tuple[int, bytes]:
        """Makes one attempt, and returns the return code and the body of its reply."""
        url = f"http://{self.master}/phxqueue_phxrpc/store/{method}"
        try:
            with urllib.request.urlopen(url, request.SerializeToString(), timeout=TIMEOUT_S) as response:
                # A method that fails also has status 200.
                return int(response.headers.get("X-PHXRPC-Result", -1)), response.read()
        except (OSError, http.client.HTTPException):
            return -1, b""


def new_item(payload: bytes) -> QItem:
    """Makes an item for all consumer groups of the pub."""
    seconds, milliseconds = divmod(time.time_ns() // 1_000_000, 1_000)
    common = {"pub_id": PUB_ID, "consumer_group_ids": ALL_CONSUMER_GROUPS, "atime": seconds, "atime_ms": milliseconds}
    meta = {"topic_id": TOPIC_ID, "handle_id": HANDLE_ID, **common}
    return QItem(buffer=payload, cursor_id=NO_CURSOR, meta=meta, **common)


def send(store: Store) -> None:
    """Adds the lines of standard input in order."""
    producer_id = 1 + secrets.randbits(63)
    lines = filter(None, map(str.strip, sys.stdin))
    for sequence, line in enumerate(lines, start=1):
        request = AddRequest(items=[new_item(line.encode())], producer_id=producer_id, settled_below=sequence, **QUEUE)
        # The store recognises a repeated request by this number, and appends its item once.
        request.sequence_runs.add(first=sequence, items=1)
        store.call("Add", request, AddResponse)
        print("sent", line, flush=True)


def work(store: Store) -> None:
    """Handles the items in order, until the process is stopped."""
    request = GetRequest(consumer_group_id=CONSUMER_GROUP_ID, limit=1, wait_ms=WAIT_MS, durable=True, **QUEUE)
    # Without cursors, the store continues after the last acknowledged item.
    request.prev_cursor_id = request.next_cursor_id = NO_CURSOR
    # With a session, the store makes a second copy of this program wait, and a new master accepts these cursors.
    # The session ends 10 s after the last Get, so the handler must finish within that time.
    request.process_id = 1 + secrets.randbits(63)
    while True:
        reply = store.call("Get", request, GetResponse)
        if reply.session.standby:
            request.session_state = SESSION_STANDBY
            request.prev_cursor_id = request.next_cursor_id = NO_CURSOR
            time.sleep(1)
            continue
        for item in reply.items:
            print("handled", item.buffer.decode(errors="replace"), flush=True)
        # The next Get acknowledges these items.
        request.session_state = SESSION_SERVED
        request.prev_cursor_id = request.next_cursor_id = reply.next_cursor_id
        request.next_digest = reply.session.next_digest
        request.log_position = reply.session.log_position


if __name__ == "__main__":
    commands = {"send": send, "work": work}
    if len(sys.argv) != 3 or sys.argv[1] not in commands:
        sys.exit(__doc__)
    try:
        commands[sys.argv[1]](Store(sys.argv[2].split(",")))
    except Failed as error:
        sys.exit(str(error))
    except KeyboardInterrupt:
        sys.exit(130)
