"""Hooks for schemathesis.test.ts: most requests go to a queue with messages, and no request waits."""

import zlib

import schemathesis


@schemathesis.hook
def before_call(context, case, kwargs):
    is_valid = case.meta is None or case.meta.generation.mode.is_positive
    parameters = case.path_parameters or {}
    if case.method.upper() in ("DELETE", "PATCH"):
        # schemathesis reuses the names that it has seen in replies.
        if parameters.get("queue") == "orders":
            parameters["queue"] = "other"
    elif is_valid and "queue" in parameters:
        digest = zlib.crc32(repr((parameters, case.query, case.body)).encode())
        if digest % 4 != 0:
            parameters["queue"] = "orders"
            if "group" in parameters:
                parameters["group"] = "default"
    if case.headers and "sent=" in str(case.headers.get("PhxQueue-Change")):
        # A generated time is far from the server's, which rightly answers 503.
        case.headers.pop("PhxQueue-Change", None)
    for fields in (case.body, case.query):
        if isinstance(fields, dict) and is_long_wait(fields.get("wait_ms")):
            fields["wait_ms"] = 10


def is_long_wait(wait_ms):
    """A query may carry the number as text, or as a list of one value."""
    if isinstance(wait_ms, list):
        return any(map(is_long_wait, wait_ms))
    try:
        return 10 < float(wait_ms) <= 60_000
    except (TypeError, ValueError, OverflowError):
        return False
