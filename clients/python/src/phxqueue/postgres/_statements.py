"""What the statements on the schema `phxqueue` share, whichever library runs them."""

from collections.abc import Callable
from dataclasses import dataclass, field
from importlib import resources

INSTALL_SQL: str = resources.files("phxqueue").joinpath("postgres/schema.sql").read_text("utf-8")
"""The statement that `install` runs, for a migration tool. Run it without parameters, because it contains `%`."""

FIND_FOREIGN_TABLE = "select 1 from pg_tables where schemaname = 'phxqueue' and not pg_has_role(tableowner, 'usage')"
"""Returns a row if another role owns the schema."""

MISSING_CODES = ("3F000", "42P01", "42883")
"""PostgreSQL's codes for a missing schema, table and function."""

IN_TEST = "current_setting('phxqueue.in_test', true) = 'on'"
"""Is true in a transaction that an application's test will roll back."""

_MARKERS = "current_setting('phxqueue.claims', true)"
ADD_MARKER = f"set_config('phxqueue.claims', concat({_MARKERS}, ' ', cast(%(marker)s as text)), true)"
"""Adds a claim's marker to those of the transaction, and returns them all."""

FIND_MARKER = f"select {IN_TEST} where strpos({_MARKERS}, %(marker)s) > 0"
"""Returns a row unless the claim's transaction has ended, or has been rolled back to an earlier savepoint."""

_FINISHED = "concat(current_setting('phxqueue.finished', true), cast(%(marker)s as text))"
END_WORK = (
    f"select {IN_TEST}, current_setting('phxqueue.marked', true) = 'on' as is_marked, "
    f"length(set_config('phxqueue.finished', {_FINISHED}, true)) where strpos({_MARKERS}, %(marker)s) > 0"
)
"""Like `FIND_MARKER`, but also notes that the claim's work has ended. It needs no right on the schema."""

FINISH_CLAIM = "select phxqueue.finish_claim(%(queue)s, %(group)s, %(inbox_id)s, %(marker)s, %(name)s, %(step)s)"
"""Removes the mark of an unfinished claim, and returns `intact`, `committed` or `rolled_back`."""

FIND_UNCOMMITTED = (
    "select 1 where txid_status(cast(%(txid)s as bigint)) = 'aborted' "
    "or txid_current_if_assigned() = cast(%(txid)s as bigint)"
)
"""Returns a row if a transaction has been rolled back, or is still the current one."""


@dataclass(frozen=True)
class Statement:
    """SQL with parameters in the form `%(name)s`."""

    text: str
    values: dict[str, object] | None = None
    needs_transaction: bool = False
    # If a claim is new, this list gets a function that tells whether its transaction is still open.
    transactions: list[Callable[[], bool]] = field(default_factory=list)
    # With SQLAlchemy, this set has the `label` of a new claim until its commit.
    open_claims: set[str] = field(default_factory=set)
    label: str = ""
    marker: str = ""
    # Whether the claim must not commit, because the handler has given its message back since.
    is_given_back: Callable[[], bool] = field(default=lambda: False)

    @property
    def is_select(self) -> bool:
        """Whether there is a row to fetch."""
        return self.text.startswith("select")


def sqlstate_of(error: BaseException) -> str | None:
    """Returns PostgreSQL's code for an error of a driver, also if Django or SQLAlchemy has wrapped it."""
    # The second name is that of psycopg2.
    codes = (getattr(each, name, None) for each in (error, error.__cause__) for name in ("sqlstate", "pgcode"))
    return next((code for code in codes if code), None)
