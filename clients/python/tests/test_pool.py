"""The command `python -m phxqueue work`."""

import os
import re
import signal
import socket
import subprocess
import sys
from pathlib import Path

import pytest
from support import TIMEOUT_MS, TIMEOUT_S, full_tier, status, until, until_extended, until_state

from phxqueue import PhxQueueError
from phxqueue._pool.files import read_authorities, read_key


@pytest.fixture
def start(url, queue, tmp_path):
    pools = []

    def start(*arguments):
        command = [sys.executable, "-m", "phxqueue", "work", "--queue", queue.name, *arguments]
        path = os.pathsep.join([str(Path(__file__).parent), *sys.path])
        env = {**os.environ, "PHXQUEUE_URL": url, "QUEUE": queue.name, "PYTHONPATH": path}
        pipe = subprocess.PIPE
        pools.append(subprocess.Popen(command, stdout=pipe, stderr=pipe, text=True, cwd=tmp_path, env=env))
        return pools[-1]

    yield start
    for pool in pools:
        with pool:
            pool.kill()


def read_until(pool, pattern):
    """Returns the first match in the pool's log."""
    found = next(filter(None, (re.search(pattern, line) for line in pool.stderr)), None)
    assert found, f"the log ends without {pattern}"
    return found


def finish(pool):
    """Waits until no process holds the pool's output open, and returns the exit status."""
    pool.communicate(timeout=TIMEOUT_S)
    return pool.returncode


def state_of(queue, sent):
    found = status(queue, sent)
    return found["state"], found["attempts"]


@pytest.mark.parametrize("handler", ["wait", pytest.param("wait_async", marks=full_tier)])
def test_sigterm_lets_handlers_finish_while_their_leases_are_extended(start, queue, tmp_path, handler):
    size = 2 if handler == "wait" else 1
    running = [queue.send("gate") for _ in range(size)]
    pool = start(f"pool_app:{handler}", f"--processes={size}", "--lease-ms=9000")
    pids = {int(pool.stdout.readline()) for _ in running}
    assert len(pids) == size
    waiting = queue.send("gate")
    # A service manager signals every process.
    for pid in (pool.pid, min(pids)):
        os.kill(pid, signal.SIGTERM)
    read_until(pool, "stopping")
    until_extended(queue, running[-1])
    (tmp_path / "gate").touch()
    assert finish(pool) == 0
    assert [queue.result(sent.id) for sent in running] == [1] * size
    assert state_of(queue, waiting) == ("ready", 0)


def test_a_process_that_dies_is_replaced_with_growing_pauses_and_leaves_no_children(start, queue, tmp_path):
    queue.send("never")
    pool = start("pool_app:wait_with_child")
    pid = int(pool.stdout.readline())
    (tmp_path / "broken").touch()
    os.kill(pid, signal.SIGKILL)
    first = read_until(pool, rf"process {pid} ended with signal 9, replacing it in (\S+) s")
    read_until(pool, "ended with status 1")
    third = read_until(pool, r"ended with status 1, replacing it in (\S+) s")
    assert float(third[1]) >= 2 * float(first[1])
    (tmp_path / "broken").unlink()
    assert queue.result(queue.send(".").id, timeout_ms=TIMEOUT_MS) == 1
    pool.terminate()
    assert finish(pool) == 0


@full_tier
def test_a_killed_pool_leaves_no_processes_and_releases_its_messages(start, queue):
    sent = queue.send("never")
    pool = start("pool_app:wait_with_child")
    assert pool.stdout.readline()
    pool.kill()
    finish(pool)
    assert state_of(queue, sent) == ("ready", 0)


def test_a_second_signal_releases_the_messages_and_commits_no_half_of_a_transaction(start, queue, tmp_path):
    sent = queue.send("gate")
    pool = start("pool_app:book")
    pool.stdout.readline()
    until(lambda: pool.send_signal(signal.SIGINT) or pool.poll() is not None)
    assert finish(pool) == 1
    assert state_of(queue, sent) == ("ready", 0)
    (tmp_path / "gate").touch()
    start("pool_app:book")
    assert queue.result(sent.id, timeout_ms=TIMEOUT_MS) == [["debit"], ["credit"]]


@full_tier
def test_the_stop_timeout_ends_a_process_whose_event_loop_is_blocked(start, queue):
    sent = queue.send("never")
    pool = start("pool_app:block_loop", "--stop-timeout-ms=0")
    pool.stdout.readline()
    pool.terminate()
    read_until(pool, "killing the processes")
    assert finish(pool) == 1
    assert state_of(queue, sent) == ("ready", 0)


@full_tier
def test_a_handler_inherits_no_module_and_can_start_and_terminate_processes(start, queue):
    start("pool_app:use_processes")
    assert queue.result(queue.send(1).id, timeout_ms=TIMEOUT_MS) == [True, -signal.SIGTERM, 3]


@full_tier
def test_a_queue_object_brings_its_client_and_codec_to_a_batch_handler(start, queue):
    start("pool_app:forward", "--queue=pool_app:texts", "--batch-size=2", f"--batch-wait-ms={TIMEOUT_MS}")
    first, _ = queue.send(1), queue.send(2)
    assert queue.result(first.id, timeout_ms=TIMEOUT_MS) == ["1", "2"]
    until(lambda: queue.info()["sent"] == 3)


@full_tier
def test_a_server_that_is_down_does_not_fail_the_start(start):
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        pool = start("pool_app:wait", f"--url=http://127.0.0.1:{closed.getsockname()[1]}")
        read_until(pool, "server does not answer")
        pool.kill()
        finish(pool)


@pytest.mark.parametrize(
    ("arguments", "text", "exit_status"),
    [
        (["pool_app.wait"], "must have the form package.module:name", 1),
        (["pool_app:wiat", "--processes=2"], "the module pool_app has no 'wiat'", 1),
        (["pool_app:wait", "--queue=pool_app:client"], "must be a queue", 1),
        (["pool_app:wait", "--processes=0"], "must be an integer from 1 to 1024", 2),
        (["pool_app:wait", "--pool", "4"], "unrecognized arguments: --pool", 2),
    ],
)
def test_a_pool_that_cannot_start_says_why_and_fails(start, arguments, text, exit_status):
    pool = start(*arguments)
    assert text in pool.communicate(timeout=TIMEOUT_S)[1]
    assert pool.returncode == exit_status


def test_an_async_handler_behind_a_decorator_runs_in_its_first_attempt_also_after_two_dashes(start, queue):
    start("--concurrency=2", "--", "pool_app:decorated")
    assert queue.result(queue.send(1).id, timeout_ms=TIMEOUT_MS) == 1


@full_tier
def test_a_keyboard_interrupt_that_an_async_handler_raises_costs_an_attempt(start, queue):
    sent = queue.send(1, retry={"max_attempts": 1})
    start("pool_app:interrupt")
    assert until_state(queue, sent, "dead")["reason"] == "KeyboardInterrupt"


@full_tier
@pytest.mark.skipif(not os.path.isdir("/dev/shm"), reason="this system does not list shared memory as files")
def test_the_shared_memory_of_a_process_that_dies_is_removed(start, queue):
    queue.send(1)
    name = start("pool_app:crash_with_shared_memory").stdout.readline().strip()
    assert name
    until(lambda: not os.path.exists(f"/dev/shm/{name}"))


@full_tier
def test_a_module_can_patch_the_standard_library_with_gevent(start, queue):
    pool = start("pool_gevent_app:fetch")
    assert queue.result(queue.send(1).id, timeout_ms=TIMEOUT_MS) is True
    pool.terminate()
    assert finish(pool) == 0


@pytest.mark.parametrize("handler", ["block_loop", pytest.param("wait_async", marks=full_tier)])
def test_one_signal_stops_a_pool_whose_handler_has_timed_out_and_still_runs(start, queue, handler):
    sent = queue.send("never", retry={"max_attempts": 1})
    pool = start(f"pool_app:{handler}", "--timeout-ms=500")
    until_state(queue, sent, "dead")
    pool.terminate()
    assert finish(pool) == 0


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "utf-16-le", "utf-16-be"])
@pytest.mark.parametrize("text", ["key\r\n", '"key"\n', "# the workers\nkey # until May\n"])
def test_a_key_file_may_have_the_forms_that_the_command_line_accepts(tmp_path, text, encoding):
    (tmp_path / "key").write_bytes(text.encode(encoding))
    assert read_key(str(tmp_path / "key")) == "key"


@pytest.mark.parametrize("read", [read_key, read_authorities])
def test_a_file_that_is_missing_is_refused(tmp_path, read):
    with pytest.raises(PhxQueueError, match="cannot read"):
        read(str(tmp_path / "file"))


def test_an_empty_file_means_no_key_but_is_refused_as_authorities(tmp_path, caplog):
    (tmp_path / "file").touch()
    assert read_key(str(tmp_path / "file")) == ""
    assert "is empty" in caplog.text
    with pytest.raises(PhxQueueError, match="no valid certificate"):
        read_authorities(str(tmp_path / "file"))
