"""The command `python -m phxqueue work`, which runs a handler in a pool of processes."""

import argparse
import itertools
import os
import re
import signal
import sys
from collections.abc import Callable

from . import _limits as limits
from ._files import read_variable
from ._options import to_seconds
from ._pool import SOCKET_VARIABLE, STOP_SIGNALS, Pool
from ._pool_process import run_process

_PROCESSES_MAX = 1_024

_DESCRIPTION = """Runs a handler in a pool of processes, and replaces each one that ends. SIGTERM or Ctrl-C lets the
running handlers finish, and a second signal releases their messages. PHXQUEUE_API_KEY holds the API key."""


def _integer(low: int, high: int) -> Callable[[str], int]:
    def parse(text: str) -> int:
        if not text.isdecimal() or not low <= int(text) <= high:
            raise argparse.ArgumentTypeError(f"must be an integer from {low} to {high}, not {text!r}")
        return int(text)

    return parse


def _parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m phxqueue")
    commands = parser.add_subparsers(dest="command", required=True)
    work = commands.add_parser("work", help="run a handler in a pool of processes", description=_DESCRIPTION)

    def add(flag: str, name: str, text: str, variable: str) -> None:
        work.add_argument(flag, metavar=name, default=read_variable(variable), help=f"{text} ({variable})")

    def add_number(flag: str, low: int, high: int, text: str, default: int | None = None) -> None:
        work.add_argument(flag, metavar="N", type=_integer(low, high), default=default, help=text)

    work.add_argument("handler", metavar="package.module:function", help="a plain or an async function")
    work.add_argument(
        "--queue",
        required=True,
        metavar="NAME",
        help="the queue's name, or package.module:variable for a queue object with its own client, codec and schema",
    )
    work.add_argument("--group", metavar="NAME", help="default: default")
    add_number("--processes", 1, _PROCESSES_MAX, "default: 1", 1)
    add_number("--concurrency", 1, limits.CONCURRENCY_MAX, "the handlers that each process runs at once; default: 1")
    add_number("--per-key", 1, limits.BATCH_MESSAGES_MAX, "the most messages of one key in a receive; default: 1")
    add_number("--batch-size", 1, limits.HANDLER_BATCH_MAX, "call the handler with lists of up to N messages")
    add_number("--batch-wait-ms", 0, limits.LEASE_MS_MAX, "how long a batch waits for more messages; default: 0")
    add_number("--lease-ms", 1, limits.LEASE_MS_MAX, "default: the group's setting")
    add_number("--timeout-ms", 0, limits.DELAY_MS_MAX, "how long a handler may run; default: 15 minutes; 0: no limit")
    add_number("--stop-timeout-ms", 0, limits.DELAY_MS_MAX, "how long a stop waits for handlers; default: no limit")
    add("--url", "URLS", "the servers, separated by commas; default: http://127.0.0.1:7400", "PHXQUEUE_URL")
    add("--api-key-file", "FILE", "a file that holds the API key", "PHXQUEUE_API_KEY_FILE")
    add("--ca-file", "FILE", "the certificate authorities for https URLs", "PHXQUEUE_CA_FILE")
    arguments = parser.parse_args()
    if os.name != "posix":
        parser.error("the pool needs a POSIX system, such as Linux or macOS")
    if arguments.batch_wait_ms is not None and arguments.batch_size is None:
        parser.error("--batch-wait-ms needs --batch-size")
    return arguments


def _importing_command(arguments: argparse.Namespace) -> list[str]:
    """Returns a command that imports the application before this package, so that gevent can patch `ssl` in time."""
    options = itertools.takewhile(lambda option: not re.match(r"-[bBdEiIOPqsSuvx]*m", option), sys.orig_argv[1:])
    references = [reference for reference in (arguments.handler, arguments.queue) if ":" in reference]
    modules = [reference.partition(":")[0] for reference in references]
    program = f"import runpy; [*map(__import__, {modules!r})]; runpy.run_module('phxqueue', run_name='__main__')"
    return [sys.executable, *options, "-c", program, *sys.argv[1:]]


def main() -> int:
    """Runs the pool or one of its processes, and returns the exit status."""
    arguments = _parse()
    if descriptor := os.environ.pop(SOCKET_VARIABLE, None):
        return run_process(arguments, int(descriptor))
    stop_s = to_seconds("--stop-timeout-ms", arguments.stop_timeout_ms, may_be_zero=True)
    return Pool([sys.executable, *sys.orig_argv[1:]], _importing_command(arguments), arguments.processes, stop_s).run()


if __name__ == "__main__":
    status = main()
    # While Python exits, a repeated signal would end it with another status.
    for number in STOP_SIGNALS:
        signal.signal(number, signal.SIG_IGN)
    sys.exit(status)
