"""The entries that a message has recorded, and their values."""

import hashlib
import json
from collections.abc import Callable
from typing import Any

from .. import _limits as limits
from .._changed_values import encode_for
from .._delivery import Delivery
from .._errors import PhxQueueError, argument_error, is_strict_refusal, mistake
from .._identity import step_key
from .._json import Json
from .._marks import to_marked_json, with_suffix
from .calls import UNDO_PREFIX

# A delivery lists these entries beside those of the finished steps.
UNFINISHED_KINDS = ("start", "retry", "open_invoke")


class Journal:
    """What one run knows of the journal: the entries of its delivery, and those that it has added."""

    def __init__(self, message: Delivery) -> None:
        self._message = message
        # The finished entries, each after its place in the order of their ends.
        self.finished: dict[str, tuple[int, Json]] = {}
        self.unfinished: dict[str, Json] = {}
        self._bytes = 0
        for entry in message._lease.json.get("steps", []):
            if entry["kind"] in UNFINISHED_KINDS:
                self.unfinished[entry["name"]] = entry
            else:
                self.add(entry)
        start = self.unfinished.pop("", {})
        self.generation: int = start.get("generation", 0)
        self._continuations: int = start.get("continuations", 0)
        # How often redrives have made each step repeat its effect, by the hash of its name.
        self._repeats: dict[str, int] = {each["name_hash"]: each["count"] for each in start.get("repeats", [])}
        self.carried: str | None = start.get("value")
        self.has_pending_abort: bool = start.get("abort_requested", False)
        # Whether the server has accepted the start record of a step with `undo` or `final`.
        self.has_undos: bool = start.get("has_undos", False)
        self.awaits_undos = awaits_undos(start)
        # The steps that have a start record and no outcome.
        self.begun: list[str] = start.get("begun", [])
        self.is_sequential: bool = start.get("is_sequential", False)
        # It is None until the workflow has begun. Below feature level 8, a delivery has no version.
        self.version: int | None = start.get("version", 0 if self.finished or self.unfinished else None)

    def add(self, entry: Json) -> None:
        """Notes a finished entry."""
        if entry["name"] not in self.finished:
            self.finished[entry["name"]] = (len(self.finished), entry)
            self._bytes += len(entry["name"].encode()) + len(entry.get("value", "").encode(errors="replace"))

    def has_caught_abort(self) -> bool:
        """Whether an earlier run has gone on after an abort."""
        failures = (entry for _, entry in self.finished.values() if entry["kind"] == "failure")
        return any(decode_value(entry["value"]).get("code") == "abort_requested" for entry in failures)

    def find_final_error(self, name: str) -> Json | None:
        """Returns the record of a final failure in an earlier run, which then ended with another error."""
        entry = self.unfinished.get(name, {})
        record: Json = decode_value(entry.get("value"), {}) if entry.get("kind") == "retry" else {}
        return record if record.get("final") else None

    def check_kind(self, name: str, kind: str) -> None:
        """Refuses a step whose name belongs to another kind of step."""
        recorded = self.finished[name][1]["kind"] if name in self.finished else kind
        if recorded in (kind, "failure"):
            return
        error = argument_error(f'step "{name}" is recorded as a {recorded}, not as a {kind}: give it a new name')
        # A kind of a later release is no mistake, because another worker may know it.
        is_known = recorded in ("run", "sleep", "signal", "any_signal", "spawn", "join", "invoke")
        raise mistake(error) if is_known else error

    def find_no_room(self, name: str, in_progress: int) -> PhxQueueError | None:
        """Returns the error of a step that must not begin, because its value could never be recorded."""
        if name.startswith(UNDO_PREFIX):
            return None
        if len(self.finished) + in_progress >= limits.JOURNAL_ENTRIES_MAX:
            size = f"{limits.JOURNAL_ENTRIES_MAX} entries"
        elif self._bytes >= limits.JOURNAL_BYTES_MAX:
            size = f"{limits.JOURNAL_BYTES_MAX} bytes"
        else:
            return None
        problem = f'step "{name}" cannot begin, because the journal has reached {size}: use step.continue_as_new'
        return mistake(PhxQueueError("workflow_limit", problem))

    def revision_of(self, name: str) -> str:
        """The first effect of a step has no revision, and so the key of release 0.4.0."""
        repeats = self._repeats and self._repeats.get(hashlib.sha256(name.encode()).hexdigest()[:13])
        return f"{self._continuations}.{repeats}" if repeats else str(self._continuations or "")

    def idempotency_key(self, name: str) -> str:
        """Identifies one effect of a step."""
        return step_key(self._message._lease.json, self._message.group, name, self.revision_of(name))


def find_start(delivery: Json) -> Json:
    """Returns the entry that describes the journal of a delivery, or an empty one."""
    return next((entry for entry in delivery.get("steps", ()) if entry["kind"] == "start"), {})


def awaits_undos(start: Json) -> bool:
    """Whether the `start` entry of a delivery asks for the undos, instead of further steps."""
    return bool(start.get("undoing") or (start.get("has_undos") and start.get("abort_requested")))


def encode_value(
    owner: str,
    value: object,
    bytes_max: int = limits.STEP_VALUE_BYTES_MAX,
    encode: Callable[[object], bytes] | None = None,
    *,
    is_strict: bool = False,
) -> str:
    """Converts the value of a step or a signal to JSON text."""
    try:
        text = encode_for(is_strict, encode or to_marked_json, value)
    except Exception as cause:
        if is_strict_refusal(cause):
            raise
        raise argument_error(f"the value of {owner} cannot be encoded as JSON: {cause}") from cause
    if len(text) > bytes_max:
        raise PhxQueueError("workflow_limit", f"the value of {owner} may have {bytes_max} bytes, but has {len(text)}")
    return encode_for(is_strict, with_suffix, text, bytes_max)


def decode_value(text: str | None, default: object = None) -> Any:
    """Parses the value of a step, which may have none."""
    return default if text is None else json.loads(text)
