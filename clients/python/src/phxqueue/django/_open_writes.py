"""Finds the writes of a transaction that a handler or a task has left open."""

from typing import Any

from .._errors import PhxQueueError

# Two of libpq's states of a connection.
_IDLE, _BROKEN = 0, 4


def has_open_writes(connection: Any) -> bool:
    """Whether closing a connection would drop work. An open `atomic` counts if the database cannot tell."""
    if (driver := connection.connection) is None or (connection.in_atomic_block and connection.run_on_commit):
        return bool(connection.in_atomic_block)
    try:
        if connection.vendor == "sqlite":
            return bool(driver.in_transaction and driver.total_changes)
        if connection.vendor == "postgresql" and (status := driver.info.transaction_status) != _BROKEN:
            return status != _IDLE and _has_transaction_id(driver)
    except connection.Database.Error:
        return bool(connection.in_atomic_block or not connection.autocommit)
    return bool(connection.in_atomic_block)


def left_open_error(connection: Any) -> PhxQueueError:
    """The error of a call whose writes are rolled back, although it has returned."""
    problem = f"a transaction on the database {connection.alias!r} was left open, so its writes are rolled back"
    return PhxQueueError("rolled_back", f"{problem}: commit it before you return")


def _has_transaction_id(driver: Any) -> bool:
    """PostgreSQL assigns one at the first write."""
    with driver.cursor() as cursor:
        cursor.execute("select txid_current_if_assigned()")
        return cursor.fetchone()[0] is not None
