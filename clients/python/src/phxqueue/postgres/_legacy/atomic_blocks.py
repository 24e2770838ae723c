"""Watches the end of the `atomic` blocks of Django around a claim. It imports nothing of Django."""

import sys
from typing import Any

from ..._workflows.transactions import is_from_test
from .._statements import Statement
from .aborted import aborted_error, find_commit_error, is_aborted


def watch_atomic(connection: Any, claim: Statement) -> None:
    """Adds a new claim to the watch of a connection's open transaction. The first claim starts that watch."""
    watch = getattr(connection.commit, "__self__", None)
    (watch if isinstance(watch, _Watch) else _Watch(connection)).note_claim(claim)


class _Watch:
    """Makes an `atomic` block around a claim raise if a caught error has undone it, or its message was given back.

    Django has no hook for that, so this overrides four methods of the connection until the transaction ends.
    """

    def __init__(self, connection: Any) -> None:
        self._connection = connection
        self._is_in_test = any(map(is_from_test, connection.atomic_blocks))
        self._savepoints: dict[str | None, list[Statement]] = {}
        self._outer_error: BaseException | None = None
        self._claims: list[Statement] = []
        # Whether the handler has asked for the next rollback.
        self._wants_rollback = False
        connection.commit = self._commit
        connection.rollback = self._rollback
        connection.savepoint_rollback = self._savepoint_rollback
        connection.set_rollback = self._set_rollback

    def note_claim(self, claim: Statement) -> None:
        self._claims.append(claim)
        # The outermost block has no savepoint, and those of a `TestCase` roll back on purpose.
        blocks = zip(self._connection.atomic_blocks[1:], self._connection.savepoint_ids, strict=False)
        for block, sid in blocks:
            if not is_from_test(block):
                self._savepoints.setdefault(sid, []).append(claim)
        # The whole block may run in an `except` clause.
        self._outer_error = sys.exc_info()[1]

    def _commit(self) -> None:
        self._stop()
        driver = self._connection.connection
        with self._connection.wrap_database_errors:
            error = None if driver is None else find_commit_error(driver, self._claims)
        if error is not None:
            self._connection.rollback()
            raise error
        self._connection.commit()

    def _rollback(self) -> None:
        self._stop()
        is_silent = not self._is_in_test and self._is_silent(self._claims)
        self._connection.rollback()
        if is_silent:
            raise aborted_error()

    def _savepoint_rollback(self, sid: str) -> None:
        is_silent = sid in self._savepoints and self._is_silent(self._savepoints[sid])
        self._wants_rollback = False
        type(self._connection).savepoint_rollback(self._connection, sid)
        if is_silent:
            raise aborted_error()

    def _set_rollback(self, rollback: bool) -> None:
        type(self._connection).set_rollback(self._connection, rollback)
        self._wants_rollback = rollback

    def _is_silent(self, claims: list[Statement]) -> bool:
        """Django also rolls back after an error in a write that has never reached the database."""
        is_intended = self._wants_rollback or all(claim.is_given_back() for claim in claims)
        return sys.exc_info()[1] in (None, self._outer_error) and (not is_intended or self._is_aborted())

    def _is_aborted(self) -> bool:
        return self._connection.connection is not None and is_aborted(self._connection.connection)

    def _stop(self) -> None:
        del self._connection.commit, self._connection.rollback
        del self._connection.savepoint_rollback, self._connection.set_rollback
