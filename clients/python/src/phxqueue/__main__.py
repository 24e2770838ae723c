"""The command `python -m phxqueue work`, which runs handlers in a pool of processes."""

import argparse
import sys

from ._command import add_flags, run_pool

_DESCRIPTION = """Runs handlers in a pool of processes, and replaces each process that ends or hangs. SIGTERM or Ctrl-C
lets the running handlers finish, and a second signal releases their messages. The options of a handler's decorator take
precedence over the flags. PHXQUEUE_API_KEY holds the API key."""


def main() -> int:
    """Runs the pool, and returns the exit status."""
    parser = argparse.ArgumentParser(prog="python -m phxqueue")
    commands = parser.add_subparsers(dest="command", required=True)
    work = commands.add_parser("work", help="run handlers in a pool of processes", description=_DESCRIPTION)
    work.add_argument("handler", metavar="package.module:name", help="a phxqueue.Handlers, or a single function")
    add_flags(work)
    arguments = parser.parse_args()
    return run_pool(vars(arguments), [arguments.handler])


if __name__ == "__main__":
    sys.exit(main())
