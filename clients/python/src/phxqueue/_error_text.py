"""The form of the text of a failed attempt, which the Node.js SDK shares."""

from ._json import well_formed
from ._limits import ERROR_BYTES_MAX

STACK_HEADING = "\n\nStack trace:\n"
"""The server shows the text before this heading as the reason of a dead letter."""
LOG_HEADING = "\n\nLog:\n"
"""Separates the stack, which may be empty, from the lines that the attempt has logged."""
RUN_HEADING = "\nRun: "
"""Begins the last line of the error of a Django task, which has the JSON of its run."""

_LOG_BYTES_MAX = 3 * 1024
_RUN_BYTES_MAX = 2 * 1024


def cut_text(text: str, bytes_max: int) -> str:
    """Returns the longest beginning of a text that fits into `bytes_max` bytes of UTF-8."""
    return well_formed(text).encode()[:bytes_max].decode(errors="ignore")


def append_to_log(log: str | None, line: str) -> str:
    """Adds a line to the log of an attempt, and drops the oldest lines that no longer fit."""
    added = cut_text(line, _LOG_BYTES_MAX)
    whole = (added if log is None else f"{log}\n{added}").encode()
    start = 0 if len(whole) <= _LOG_BYTES_MAX else whole.index(b"\n", -_LOG_BYTES_MAX - 1) + 1
    return whole[start:].decode()


def with_log(reason: str, log: str) -> str:
    """Puts the log of an attempt behind the stack of its error, where the filters of dead letters do not look."""
    text, run = _split_off_run(well_formed(reason))
    summary, _, stack = text.partition(STACK_HEADING)
    room = ERROR_BYTES_MAX - len((STACK_HEADING + LOG_HEADING + log + run).encode())
    # The beginning of the summary matters most, and the end of a traceback.
    stack_bytes = stack.encode()
    summary = cut_text(summary, max(room // 2, room - len(stack_bytes)))
    stack = stack_bytes[len(summary.encode()) - room :].decode(errors="ignore")
    return summary + STACK_HEADING + stack + LOG_HEADING + log + run


def _split_off_run(reason: str) -> tuple[str, str]:
    text, heading, facts = reason.rpartition(RUN_HEADING)
    is_run = heading and facts.startswith("{") and "\n" not in facts and len(facts.encode()) <= _RUN_BYTES_MAX
    return (text, heading + facts) if is_run else (reason, "")
