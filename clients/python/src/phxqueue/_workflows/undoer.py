"""Undoes a workflow after an abort or a refusal. The server decides which undos are due, and how the message ends."""

from __future__ import annotations

import asyncio
import contextlib
from concurrent.futures import Future

from .._errors import PhxQueueError, is_suspension
from .._io import any_done, backoff, complete, now, wake
from .._json import Json
from .._working.reasons import to_reason
from .._working.runners import Abandoned
from .branches import PATIENCE_S
from .calls import UNDO_PREFIX
from .declared import Undo
from .journal import undeclared_undo_error
from .refusals import is_refusal
from .undo_run import UndoRun
from .workflow import Workflow
from .writer import ROOM_S, NoRoom


class Undoer:
    """Collects the undos of one run, and ends its lease once it has halted. Its coroutines run on the I/O thread."""

    def __init__(self, workflow: Workflow) -> None:
        self._workflow = workflow
        self._scheduler = workflow.scheduler
        self._message = workflow.message
        self._lease = workflow.message._lease
        self._undos: dict[str, Undo] = {}
        # Whether the handler has called a step with `undo` or `final`.
        self._has_declared = False
        self._refusal: BaseException | None = None
        # The error with which the handler has ended.
        self._failure: Exception | None = None
        # The release or the nack with which the handler has asked for another run.
        self._retry: tuple[str, Json] | None = None
        self._has_started = False
        self._ended: Future[None] | None = None
        # It is resolved when the handler declares a further undo.
        self._declared: asyncio.Future[None] | None = None
        self._scheduler.on_halted = self._start

    @property
    def has_undos(self) -> bool:
        """Whether the workflow has undos, or is about to have them."""
        return self._has_declared or self._workflow.journal.has_undos

    def declare(self, name: str, undo: Undo | None) -> None:
        """Notes the call of a declared step. A final one has no undo."""
        self._has_declared = True
        if undo is not None:
            self._undos.setdefault(name, undo)
            if (declared := self._declared) is not None:
                self._message._session.io.post(wake, declared)

    def overrides(self, action: str, fields: Json) -> bool:
        """Whether the undos replace a settlement by the handler, which would otherwise skip them in every run."""
        if not self._scheduler.is_halted or self._lease.choice is not None:
            return False
        if action != "ack" and not fields.get("dead"):
            self._retry = (action, fields)
        return True

    def take_over(self, error: BaseException | None) -> Future[None] | None:
        """Takes the outcome of the handler. If the workflow is undone, it returns a future for the end of that."""
        workflow, lease = self._workflow, self._lease
        with self._scheduler.lock:
            if isinstance(error, Exception) and not is_suspension(error):
                self._failure = error
            if not self._has_started:
                # If the lease is given up, `_run` releases it. The server might still accept a dead letter.
                if lease.choice is not None or isinstance(error, Abandoned):
                    return None
                if not self._scheduler.is_halted:
                    if error is None or not lease.defers_abort or not self._is_refusal(error):
                        return None
                    self._refusal = error
                    workflow.note_failed_step(error)
                    self._scheduler.report(error)
            ended = self._ended = self._ended or Future()
        self._scheduler.halt(has_handler_ended=True)
        return ended

    def _is_refusal(self, error: BaseException) -> bool:
        is_sound = self._message._claims.find_fatal_error() is None
        return is_sound and self._workflow.refusal is None and self._workflow.is_final(error) and is_refusal(error)

    def _start(self) -> None:
        if not self._has_started:
            self._has_started = True
            ended = self._ended = self._ended or Future()
            session = self._message._session
            session.io.post(lambda: session.start(self._run(ended)))

    async def _run(self, ended: Future[None]) -> None:
        try:
            if self._is_held:
                await self._undo_all()
        except NoRoom:
            self._end("release", {"delay_ms": round(next(backoff(ROOM_S)) * 1000)})
        except PhxQueueError as error:
            self._fail(error, is_dead=False)
        finally:
            # The next delivery continues whatever is left.
            self._end("release", {})
            self._scheduler.release_calls()
            complete(ended, None)

    @property
    def _is_held(self) -> bool:
        return self._lease.choice is None and self._lease.abort_reason is None

    async def _undo_all(self) -> None:
        writer, journal = self._scheduler.writer, self._workflow.journal
        fields = {} if self._refusal is None else {"reason": to_reason(self._refusal)}
        await self._name_failed_step()
        if not (journal.has_undos or journal.awaits_undos):
            # The server has refused the first start record. A release ends an aborted message.
            return self._end("nack", {**fields, "dead": True, "refused": True}, self._refusal) if fields else None
        while self._is_held:
            reply = await writer.post("undo", writer.encode(fields))
            if reply.get("dead"):
                self._end("nack", {"reason": reply.get("reason", ""), "dead": True, "refused": True}, self._refusal)
            elif not (reply.get("suspended") or reply.get("undos")):
                raise PhxQueueError("bad_reply", "the server has neither listed an undo nor ended the lease")
            for each in reply.get("undos", []):
                if self._is_held:
                    await self._undo(each["name"], each["action_key"])

    async def _undo(self, name: str, action_key: str) -> None:
        if (undo := await self._find_undo(name)) is None:
            if self._is_last_chance:
                # If the handler has failed before that step, another attempt may get further.
                is_dead = self._failure is None or self._workflow.is_final(self._failure)
                return self._fail(_missing_undo_error(name, self._failure), is_dead=is_dead)
            return self._end(*(self._retry or ("release", {})))
        run = UndoRun(self._workflow, name, action_key, undo)
        if (cause := await run.execute()) is None:
            return None
        if isinstance(cause, Abandoned) or is_suspension(cause) or not self._is_held:
            return self._end("release", {})
        error = PhxQueueError("undo_failed", f'the undo of step "{name}" has failed: {to_reason(cause)}')
        error.__cause__ = cause
        self._workflow.failed_step = UNDO_PREFIX + name
        await self._name_failed_step()
        return self._fail(error, is_dead=run.is_final(run.explain(cause)))

    @property
    def _is_last_chance(self) -> bool:
        """Any but a collecting run may have cancelled a task before that has declared its undo."""
        return self._scheduler.is_collecting and self._retry is None

    async def _find_undo(self, name: str) -> Undo | None:
        """Waits for a branch of the handler that does some I/O outside steps before its call."""
        until = now() + (PATIENCE_S if self._is_last_chance else 0)
        self._scheduler.writer.pause_timer()
        try:
            while True:
                declared = self._declared = asyncio.get_running_loop().create_future()
                if name in self._undos or now() >= until:
                    return self._undos.get(name)
                await any_done(until - now(), declared)
        finally:
            self._declared = None
            self._scheduler.writer.resume_timer()

    async def _name_failed_step(self) -> None:
        """Without this request, the status only lacks `failed_step`."""
        if (name := self._workflow.failed_step) is not None:
            with contextlib.suppress(PhxQueueError, NoRoom):
                await self._scheduler.writer.post_failure({"name": name, "then": "end"}, is_optional=True)

    def _fail(self, error: PhxQueueError, *, is_dead: bool) -> None:
        if self._is_held:
            self._scheduler.report(error)
        self._end("nack", {"reason": to_reason(error), "dead": is_dead}, error)

    def _end(self, action: str, fields: Json, failure: BaseException | None = None) -> None:
        """Chooses how the lease ends, unless that is decided. The handler's calls then raise `Suspended`."""
        self._lease.is_suspended |= self._lease.choice is None
        self._lease.choose(action, fields, failure)


def _missing_undo_error(name: str, cause: Exception | None) -> PhxQueueError:
    """The error of a handler that has not declared the undo of a step in its journal."""
    problem = f'the handler has not declared the undo of step "{name}"'
    if cause is None:
        return undeclared_undo_error(problem)
    error = PhxQueueError("undo_missing", f"{problem}, because it has failed: {to_reason(cause)}")
    error.__cause__ = cause
    return error
