"""The entries that a message has recorded, and their values."""

import hashlib
import json
from collections.abc import Callable
from typing import Any

from .. import _limits as limits
from .._delivery import Delivery
from .._errors import PhxQueueError, argument_error, is_changed_value, mistake
from .._identity import step_key
from .._json import Json
from .._marks import to_marked_json, with_suffix
from .._private_errors import describe_failure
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
        self.has_pending_undos = bool(start.get("undos_pending"))
        # The other steps that have started and have no outcome, with the versions of their workers.
        self.started: dict[str, int] = {each["name"]: each.get("version", 0) for each in start.get("started", [])}
        # The waits that have begun and not ended.
        self.waits: list[str] = start.get("waits", [])
        self.worker_version = 0 if message._host is None else message._host.version
        # It is None until the workflow has begun.
        self.version: int | None = start.get("version", 0 if self.finished or self.unfinished else None)

    def add(self, entry: Json) -> None:
        """Notes a finished entry."""
        if entry["name"] not in self.finished:
            self.finished[entry["name"]] = (len(self.finished), entry)
            self._bytes += len(entry["name"].encode()) + len(entry.get("value", "").encode(errors="replace"))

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
        """The first effect of a step has no revision."""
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


def undo_missing_error(holder: str) -> PhxQueueError:
    """The error of a workflow that awaits its undos, and whose holder cannot run them."""
    problem = f"the workflow must be undone, which {holder} cannot do: use work, and redrive the message"
    return PhxQueueError("undo_missing", problem)


def undeclared_undo_error(problem: str) -> PhxQueueError:
    """The error of a handler that has ended without calling a step whose undo has yet to run."""
    remedy = "deploy a handler that declares the undo under the same name, and redrive the message"
    advice = "A check that ends the handler early, as for a cancelled order, belongs in a step"
    return mistake(PhxQueueError("undo_missing", f"{problem}: {remedy}. {advice}"))


def is_in_caught_abort(delivery: Json) -> bool:
    """Whether a journal of release 0.8.0 has an abort that its handler must catch, or has caught and is cleaning up."""
    start = find_start(delivery)
    if start.get("has_undos") or start.get("undoing"):
        return False
    if start.get("abort_requested"):
        return True
    records = (decode_value(entry["value"]) for entry in delivery.get("steps", ()) if entry["kind"] == "failure")
    # An action that has raised the abort of its message by itself has a retryable record.
    final = (record for record in records if not record.get("retryable"))
    return any((record["name"], record.get("code")) == ("PhxQueueError", "abort_requested") for record in final)


def caught_abort_error() -> PhxQueueError:
    """The error of such a journal. It makes a dead letter, because going on would skip the clean-up or repeat it."""
    remedy = "a worker of release 0.8.0 must finish it, so start one and redrive the message"
    return PhxQueueError("caught_abort", f"the workflow is in the middle of a caught abort: {remedy}")


def encode_value(
    owner: str,
    value: object,
    bytes_max: int = limits.STEP_VALUE_BYTES_MAX,
    encode: Callable[[object], bytes] | None = None,
) -> str:
    """Converts the value of a step or a signal to JSON text."""
    try:
        text = (encode or to_marked_json)(value)
    except Exception as cause:
        if is_changed_value(cause):
            raise cause from None
        raise argument_error(f"the value of {owner} cannot be encoded as JSON: {describe_failure(cause)}") from None
    if len(text) > bytes_max:
        raise PhxQueueError("workflow_limit", f"the value of {owner} may have {bytes_max} bytes, but has {len(text)}")
    return with_suffix(text, bytes_max)


def decode_value(text: str | None, default: object = None) -> Any:
    """Parses the value of a step, which may have none."""
    return default if text is None else json.loads(text)
