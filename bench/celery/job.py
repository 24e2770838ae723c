"""The empty job that both systems run. It notes when it was sent and when it ran."""

import os
import struct
import time

RECORD = struct.Struct("dd")
_opened = {None}
_records = os.open(os.environ["RECORDS"], os.O_WRONLY | os.O_CREAT | os.O_APPEND) if "RECORDS" in os.environ else -1


def run(sent_at, gate, _padding):
    """A job with a gate waits until that file exists, so that the whole backlog is there when the clock starts."""
    while gate not in _opened:
        if os.path.exists(gate):
            _opened.add(gate)
        else:
            time.sleep(0.02)
    os.write(_records, RECORD.pack(sent_at, time.monotonic()))
