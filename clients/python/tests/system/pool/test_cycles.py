"""A message leaves nothing for the garbage collector. A cycle has at least one object, so each count is below 1."""

import json
import subprocess
import sys
from pathlib import Path

from support import TIMEOUT_MS, TIMEOUT_S


def test_sends_and_workers_leave_no_cycle_for_each_message(url, queue):
    command = [sys.executable, Path(__file__).with_name("cycles.py"), url, queue.name]
    counts = json.loads(subprocess.check_output(command, timeout=TIMEOUT_S))
    assert len(counts) == 12
    assert {case: count for case, count in counts.items() if count >= 1} == {}


def test_a_process_of_the_pool_leaves_no_cycle_for_each_message(queue, pools):
    bodies = ["fail", "collect", *[1, "fail"] * 50, "collect"]
    *_, last = queue.send_batch({"body": body} for body in bodies)
    pools.start("--prefetch=10", f"--queue={queue.name}", handlers="cycles:handle")
    assert queue.result(last.id, timeout_ms=TIMEOUT_MS) / 50 < 1
