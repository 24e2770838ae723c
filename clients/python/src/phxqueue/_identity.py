"""The keys that derive from a delivery. Providers and inboxes have stored them, so no formula may ever change."""

import base64
import hashlib
import json

from ._bodies import bytes_of
from ._json import Json


def message_key(delivery: Json, group: str) -> str:
    """The `idempotency_key` of a delivery. Servers before release 0.8.0 lack the field."""
    if "idempotency_key" in delivery:
        return str(delivery["idempotency_key"])
    start: Json = next((entry for entry in delivery.get("steps", []) if entry["kind"] == "start"), {})
    return _digest("message", _work_of(delivery), group, str(start.get("continuations", 0)))


def step_key(delivery: Json, group: str, step: str, version: str) -> str:
    """The key of one effect of a step. `version` is empty for the first."""
    return _digest(*([version] if version else []), _work_of(delivery), group, step)


def inbox_id(delivery: Json) -> str:
    """The `inbox_id` of a delivery. Servers before release 0.6.0 lack the field."""
    if "inbox_id" in delivery:
        return str(delivery["inbox_id"])
    identity: str = delivery["id"]
    if (outbox_id := delivery["headers"].get("outbox-id")) is not None:
        parts = [outbox_id, delivery.get("key"), delivery.get("tenant")]
        fields = json.dumps(parts, ensure_ascii=False, separators=(",", ":"))
        digest = hashlib.sha256(fields.encode() + bytes_of(delivery)).digest()
        identity = base64.urlsafe_b64encode(digest).decode().rstrip("=")
    return f"{identity} {delivery['stable_id']}" if "stable_id" in delivery else identity


def step_inbox_id(delivery: Json) -> str:
    """The `inbox_id` in the claim of a step. It lacks the number of continuations, which the step's version has."""
    return inbox_id(delivery).partition("~")[0] if "work_id" in delivery else inbox_id(delivery)


def _work_of(delivery: Json) -> str:
    return str(delivery.get("work_id", delivery["id"]))


def _digest(*lines: str) -> str:
    return hashlib.sha256("\n".join(lines).encode()).hexdigest()[:32]
