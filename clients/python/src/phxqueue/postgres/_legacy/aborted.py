"""Finds the reasons why the commit of a claim must fail."""

import contextlib
from typing import Any

from ..._errors import PhxQueueError
from .._claims import given_back_error
from .._statements import FIND_MARKER, Statement, sqlstate_of

# libpq's state of such a connection, and PostgreSQL's code for a statement on it.
_IN_ERROR = 3
_IN_FAILED_TRANSACTION = "25P02"


def is_aborted(driver: Any) -> bool:
    """Whether a query has failed in the open transaction of a driver's connection.

    PostgreSQL then answers a commit with a rollback, which the drivers do not report.
    """
    if hasattr(driver, "info"):
        return bool(driver.info.transaction_status == _IN_ERROR)
    # asyncpg does not show the state.
    try:
        with contextlib.closing(driver.cursor()) as cursor:
            cursor.execute("select 1")
    except Exception as error:
        if sqlstate_of(error) != _IN_FAILED_TRANSACTION:
            raise
        return True
    return False


def find_commit_error(driver: Any, claims: list[Statement]) -> PhxQueueError | None:
    """Returns the reason why the open transaction of a driver's connection must not commit its new claims."""
    if is_aborted(driver):
        return aborted_error()
    for claim in claims:
        if claim.is_given_back():
            with contextlib.closing(driver.cursor()) as cursor:
                cursor.execute(to_marker_query(claim))
                if cursor.fetchone() is not None:
                    return given_back_error(claim)
    return None


def to_marker_query(claim: Statement) -> str:
    """Selects a row unless a savepoint has undone the claim. It has no parameters, whose form differs by driver."""
    return FIND_MARKER % {"marker": f"'{claim.marker}'"}


def aborted_error() -> PhxQueueError:
    """The error of a claim's transaction that would otherwise seem to have committed."""
    problem = "a caught error has rolled back the claim's transaction with all its writes"
    return PhxQueueError("rolled_back", f"{problem}: catch the error outside the transaction, or around a savepoint")
