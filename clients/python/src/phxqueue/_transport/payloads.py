"""The messages of proto/stream.proto for sends and receives. Python reads JSON faster, unless the bodies are large."""

from collections.abc import Callable
from dataclasses import dataclass

from .._json import Json
from .protobuf import Field, Table

MEDIA_TYPE = "application/x-protobuf"
# From this length of a body on, escapes and base64 cost more than the codec does.
LARGE_LENGTH_MIN = 8 * 1024


@dataclass(frozen=True)
class LargeBody:
    """The body of a request in protobuf. `encode` learns whether an earlier attempt may have been applied."""

    encode: Callable[[bool], bytes]
    reply: Table


def body_length(message: Json) -> int:
    """The length of a message's body, in whichever form it has."""
    return len(message.get("body") or message.get("body_base64") or "")


_SHARED_FIELDS = {
    "body": Field(1, "body"),
    "headers": Field(2, "text", "map"),
    "headers_base64": Field(3, "base64", "map"),
    "key": Field(4, "text"),
    "dedup_id": Field(5, "text"),
    "priority": Field(6, "uint"),
    "tenant": Field(7, "text"),
}

PROBLEM = Table(
    {
        "type": Field(1, "text"),
        "title": Field(2, "text"),
        "status": Field(3, "uint"),
        "code": Field(4, "text"),
        "detail": Field(5, "text"),
        "retryable": Field(6, "bool"),
        "outcome_unknown": Field(7, "bool"),
        "field": Field(8, "text"),
        "down_store": Field(9, "uint"),
        "minimum": Field(10, "uint"),
        "maximum": Field(11, "uint"),
        "message_id": Field(16, "text"),
        "message_state": Field(17, "text"),
    }
)
PRODUCER = Table(
    {
        "id": Field(1, "text"),
        "first_sequence": Field(2, "uint"),
        "settled_below": Field(3, "uint"),
        "repeated": Field(4, "bool"),
    }
)
RETRY = Table(
    {"max_attempts": Field(1, "uint"), "backoff_min_ms": Field(2, "uint"), "backoff_max_ms": Field(3, "uint")}
)
NEW_MESSAGE = Table(
    {
        **_SHARED_FIELDS,
        "delay_ms": Field(20, "uint"),
        "deliver_at": Field(21, "text"),
        "dedup_mode": Field(22, "text"),
        "max_delay_ms": Field(23, "uint"),
        "retry": Field(24, RETRY),
        "dedup_fingerprint": Field(25, "uint"),
        "start_by": Field(26, "text"),
        "start_within_ms": Field(27, "uint"),
    }
)
SEND_CALL = Table({"messages": Field(1, NEW_MESSAGE, "list"), "producer": Field(2, PRODUCER)})
RESULT = Table({"error": Field(1, PROBLEM), "id": Field(2, "text"), "duplicate": Field(3, "bool")})
RESULTS = Table({"results": Field(1, RESULT, "list")}, required=["results"])
RECEIVE_CALL = Table(
    {
        "group": Field(1, "text"),
        "max": Field(2, "uint"),
        "wait_ms": Field(3, "uint"),
        "lease_ms": Field(4, "uint"),
        "per_key": Field(5, "uint"),
        "worker": Field(6, "text"),
        "request_id": Field(7, "text"),
        "repeated": Field(8, "bool"),
        "cancel": Field(9, "bool"),
        "suspects_held": Field(10, "uint"),
    }
)
REPEATS = Table({"name_hash": Field(1, "text"), "count": Field(2, "uint")})
STARTED_STEP = Table({"name": Field(1, "text"), "version": Field(2, "uint")})
STEP = Table(
    {
        "name": Field(1, "text"),
        "kind": Field(2, "text"),
        "value": Field(3, "text"),
        "at": Field(4, "text"),
        "index": Field(5, "uint"),
        "attempts": Field(6, "uint"),
        "generation": Field(7, "uint"),
        "abort_requested": Field(8, "bool"),
        "continuations": Field(9, "uint"),
        "repeats": Field(10, REPEATS, "list"),
        "version": Field(11, "uint"),
        "begun": Field(12, "text", "list"),
        "has_undos": Field(13, "bool"),
        "undoing": Field(14, "bool"),
        "is_sequential": Field(15, "bool"),
        "nested": Field(16, "bool"),
        "concurrent": Field(17, "bool"),
        "started": Field(18, STARTED_STEP, "list"),
        "undos_pending": Field(19, "uint"),
        "waits": Field(20, "text", "list"),
    }
)
PARENT = Table({"queue": Field(1, "text"), "group": Field(2, "text"), "id": Field(3, "text")})
ORIGIN = Table(
    {
        "queue": Field(1, "text"),
        "group": Field(2, "text"),
        "id": Field(3, "text"),
        "reason": Field(4, "text"),
        "attempts": Field(5, "uint"),
        "sent_at": Field(6, "text"),
        "dedup_id": Field(7, "text"),
        "failed_step": Field(8, "text"),
    }
)
RECEIVED_MESSAGE = Table(
    {
        **_SHARED_FIELDS,
        "id": Field(12, "text"),
        "sent_at": Field(13, "text"),
        "receipt": Field(14, "text"),
        "attempt": Field(15, "uint"),
        "isolate": Field(40, "bool"),
        "keep_results": Field(41, "bool"),
        "origin": Field(42, ORIGIN),
        "buffer_type": Field(43, "uint"),
        "last_attempt": Field(44, "bool"),
        "steps": Field(45, STEP, "list"),
        "parent": Field(46, PARENT),
        "stable_id": Field(47, "text"),
        "may_share": Field(48, "bool"),
        "inbox_id": Field(49, "text"),
        "excluded": Field(50, "bool"),
        "idempotency_key": Field(51, "text"),
        "work_id": Field(52, "text"),
        "start_within_ms": Field(53, "uint"),
        "timeout_is_final": Field(55, "bool"),
    },
    required=["headers"],
)
DELIVERY = Table({"messages": Field(1, RECEIVED_MESSAGE, "list"), "lease_ms": Field(2, "uint")}, required=["messages"])
