"""After a failed query, PostgreSQL answers a commit with a rollback, which the drivers do not report."""

import contextlib
from typing import Any

from .._errors import PhxQueueError
from ._statements import sqlstate_of

# libpq's state of such a connection, and PostgreSQL's code for a statement on it.
_IN_ERROR = 3
_IN_FAILED_TRANSACTION = "25P02"


def is_aborted(driver: Any) -> bool:
    """Whether a query has failed in the open transaction of a driver's connection."""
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


def aborted_error() -> PhxQueueError:
    """The error of a claim's transaction that would otherwise seem to have committed."""
    problem = "a failed query has rolled back the claim's transaction with all its writes"
    return PhxQueueError("rolled_back", f"{problem}: catch the error outside the transaction, or around a savepoint")
