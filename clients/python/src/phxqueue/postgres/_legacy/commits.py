"""Makes the end of a claim's transaction raise if a caught error has undone it, or its message was given back.

A library's private method is overridden only on the object of that transaction, and only if it exists.
"""

import functools
import importlib
import weakref
from collections.abc import Callable, Generator
from typing import Any

from ..._workflows.sqlalchemy_watch import is_transaction_open
from .._claims import given_back_error
from .._statements import Statement
from .aborted import aborted_error, find_commit_error, is_aborted, to_marker_query

# libpq's states of a connection in a transaction, without and with an error.
_IN_TRANSACTION = (2, 3)
# The new claims of each transaction of SQLAlchemy.
_claims: weakref.WeakKeyDictionary[Any, list[Statement]] = weakref.WeakKeyDictionary()


def watch_psycopg(connection: Any, claim: Statement, must_commit: bool) -> Callable[[], bool]:
    """Watches the open transaction of a connection. Returns a function that tells whether it is still open."""
    if not hasattr(connection, "_exec_command"):
        return lambda: False
    # A connection that the application drops must close at once, which frees the claim's lock.
    reference = weakref.ref(connection)
    # `commit` and the blocks of `transaction`, blocking or not, share only this method.
    watch = vars(connection).setdefault("_exec_command", functools.partial(_exec_command, reference, []))
    if must_commit:
        watch.args[1].append(claim)

    def is_open() -> bool:
        alive = reference()
        return alive is not None and alive._exec_command is watch and alive.info.transaction_status in _IN_TRANSACTION

    return is_open


def _exec_command(
    reference: Callable[[], Any], claims: list[Statement], command: object, *args: object, **keywords: object
) -> Generator[Any, Any, Any]:
    connection = reference()
    # A BEGIN follows a transaction that the application has ended with SQL of its own.
    if isinstance(command, bytes) and (command in (b"COMMIT", b"ROLLBACK") or command.startswith(b"BEGIN")):
        del connection._exec_command
    run = functools.partial(type(connection)._exec_command, connection)
    if command == b"COMMIT":
        if is_aborted(connection):
            yield from run(b"ROLLBACK")
            raise aborted_error()
        for claim in claims:
            # In pipeline mode, a command has no result.
            if claim.is_given_back() and getattr((yield from run(to_marker_query(claim).encode())), "ntuples", None):
                yield from run(b"ROLLBACK")
                raise given_back_error(claim)
    return (yield from run(command, *args, **keywords))


def watch_sqlalchemy(connection: Any) -> Callable[[], bool]:
    """Like `watch_psycopg`, for a connection of SQLAlchemy."""
    importlib.import_module("sqlalchemy").event.listen(connection, "commit", _check_commit)
    return functools.partial(is_transaction_open, connection.get_transaction())


def expect_commit(connection: Any, claim: Statement, must_commit: bool) -> None:
    """Counts a new claim as open until its commit, because a session that just closes rolls back silently."""
    if must_commit:
        claim.open_claims.add(claim.label)
        _claims.setdefault(connection.get_transaction(), []).append(claim)
    else:
        claim.open_claims.discard(claim.label)


def _check_commit(connection: Any) -> None:
    driver = connection.connection.dbapi_connection
    claims = _claims.pop(connection.get_transaction(), [])
    if error := find_commit_error(driver, claims):
        # SQLAlchemy assumes that a failed commit has ended the transaction.
        driver.rollback()
        raise error
    for claim in claims:
        claim.open_claims.discard(claim.label)


def watch_session(session: Any) -> None:
    """Makes the open blocks of a session try to commit after a failed flush, which raises. They would just close."""
    transaction = session.get_nested_transaction() or session.get_transaction()
    while hasattr(transaction, "_transaction_is_closed"):
        transaction._transaction_is_active = lambda each=transaction: not each._transaction_is_closed()
        transaction = transaction.parent
