"""Uses the test server, the client and a pool with nothing that needs Linux, and prints "done"."""

import os
import socket
import subprocess
import sys
import tempfile
from pathlib import Path

import phxqueue
from phxqueue.testing import start_server

TIMEOUT_S = 200
APP = """
import ctypes, os, pathlib, subprocess, sys, phxqueue
from phxqueue._platform import resident_bytes

handlers, started = phxqueue.Handlers(), []
handlers.on_start(lambda: started.append(VERSION))
handlers.on_stop(lambda: pathlib.Path("stopped").write_text(str(VERSION)))

@handlers.on("jobs", concurrency=100)
async def job(message):
    assert 2**20 < resident_bytes()
    return started

@handlers.on("hangs", timeout_ms=5_000)
def hang(message):
    program = f"import socket; s = socket.create_connection(('127.0.0.1', {message.body})); print(); s.recv(1)"
    subprocess.Popen([sys.executable, "-uc", program], stdout=subprocess.PIPE).stdout.readline()
    # These calls keep the GIL.
    ctypes.PyDLL("kernel32").Sleep(600_000) if os.name == "nt" else ctypes.PyDLL(None).sleep(600)
"""
# A console raises Ctrl-C in another thread too.
POOL = """
import runpy, signal, socket, sys, threading
keyboard = socket.create_connection(("127.0.0.1", int(sys.argv.pop())))
threading.Thread(target=lambda: keyboard.recv(1) or signal.raise_signal(signal.SIGINT), daemon=True).start()
runpy.run_module("phxqueue", run_name="__main__")
"""


def outcome(queue, body=None):
    try:
        return queue.result(queue.send(body).id, timeout_ms=TIMEOUT_S * 1000)
    except phxqueue.PhxQueueError as error:
        if error.code != "message_failed":
            raise
        return error.detail


def is_closed(connection):
    connection.settimeout(TIMEOUT_S)
    try:
        return connection.recv(1) == b""
    except ConnectionResetError:
        return True


with (
    start_server() as server,
    phxqueue.connect(server.url) as client,
    tempfile.TemporaryDirectory() as folder,
    socket.create_server(("127.0.0.1", 0)) as listener,
):
    listener.settimeout(TIMEOUT_S)
    port, app = listener.getsockname()[1], Path(folder, "app.py")
    jobs, hangs = (client.create_queue(name, keep_results=True, max_attempts=1) for name in ("jobs", "hangs"))
    app.write_text(f"VERSION = 1{APP}")
    # So many leases make the shared table grow.
    for number in range(100):
        jobs.send(number)
    flags = ["app:handlers", "--reload", "--kill-after-ms=0", f"--url={server.url}", str(port)]
    pool = subprocess.Popen([sys.executable, "-c", POOL, "work", *flags], cwd=folder)
    with listener.accept()[0]:
        assert outcome(jobs) == [1]
        assert "its process was killed" in outcome(hangs, port)
        assert is_closed(listener.accept()[0]), "the process that the handler has started has ended"
        assert outcome(jobs) == [1]
        app.with_suffix(".new").write_text(f"VERSION = 2{APP}")
        os.replace(app.with_suffix(".new"), app)
        assert any(outcome(jobs) == [2] for _ in range(10_000))
    assert pool.wait(TIMEOUT_S) == 0
    assert Path(folder, "stopped").read_text() == "2"
print("done")
