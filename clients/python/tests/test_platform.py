"""The code for Windows that also runs on Linux. test/system/package/long/python_platforms.test.ts runs the rest."""

import _thread
import contextlib
import select
import selectors
import signal
import socket
import threading
from concurrent.futures import Future
from unittest.mock import Mock

import pytest

from phxqueue import _calls, _platform


def test_the_selector_watches_more_sockets_than_select_takes(monkeypatch):
    monkeypatch.setattr(_platform, "_SELECT_SOCKETS_MAX", 2)
    monkeypatch.setattr(_platform, "select", spy := Mock(wraps=select))
    with contextlib.ExitStack() as stack, _platform._SplitSelector() as selector:
        pairs = [[stack.enter_context(each) for each in socket.socketpair()] for _ in range(5)]
        for reader, _ in pairs:
            selector.register(reader, selectors.EVENT_READ)
        assert selector.select() == []
        for _, writer in pairs:
            writer.send(b".")
        assert len(selector.select()) == len(pairs)
    assert max(len(call.args[0]) for call in spy.select.call_args_list) == 2


@pytest.mark.parametrize("kind", [Future, _calls.LightFuture])
def test_a_ctrl_c_that_wakes_no_thread_ends_a_blocking_call(monkeypatch, kind):
    monkeypatch.setattr(_calls, "WAIT_SLICE_S", 0.01)
    # A test runner in the background ignores the signal.
    earlier = signal.signal(signal.SIGINT, signal.default_int_handler)
    with contextlib.suppress(KeyboardInterrupt):
        threading.Timer(0.05, _thread.interrupt_main).start()
        _calls.block_on(kind())
    signal.signal(signal.SIGINT, earlier)
