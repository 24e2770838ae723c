"""Replays the traces of the Node.js SDK's flow control. test/common/throttling/flow_traces.ts has their format."""

import json
import math

import pytest
from support import ROOT

from phxqueue import PhxQueueError
from phxqueue._sending.flow_control import FlowControl

TRACES = json.loads((ROOT / "test/fixtures/flow_control.json").read_bytes())


def apply(flow, kind, messages, size, time_ms):
    """Returns whether the flow control has accepted the event."""
    try:
        time = [time_ms / 1000] if kind in ("begin", "end") else []
        getattr(flow, kind)(messages, size, *time)
    except PhxQueueError as error:
        assert error.code == "overloaded"
        return False
    return True


@pytest.mark.parametrize("trace", TRACES, ids=lambda trace: trace["name"])
def test_flow_control_decides_as_recorded(trace):
    flow = FlowControl((trace["timeout_ms"] or math.inf) / 1000)
    for event, (is_accepted, window_bytes, needed_ms) in trace["steps"]:
        assert apply(flow, *event) == is_accepted, event
        # The fixture has whole numbers.
        assert flow.request_bytes_max == pytest.approx(window_bytes or math.inf, abs=0.501), event
        assert flow.needed_s * 1000 == pytest.approx(needed_ms, abs=0.501), event
