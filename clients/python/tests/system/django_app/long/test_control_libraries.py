"""Adds aborts and signals to the outbox with every library."""

import asyncio

import pytest
from claim_handles import HANDLES, inside, open_handle
from flows import done

from phxqueue import PhxQueueError, postgres

pytestmark = pytest.mark.usefixtures("further_packages")


@pytest.mark.parametrize("library", [name for name in HANDLES if name != "django"])
def test_controls_commit_with_their_transaction_and_a_refusal_leaves_it_usable(admin, library):
    is_async = "async" in library
    abort = postgres.aabort if is_async else postgres.abort
    signal = postgres.asignal if is_async else postgres.signal

    async def main():
        async with open_handle(library) as db:
            await done(abort(db.tx, "uncommitted", dedup_id="d"))
        async with open_handle(library) as db, inside(db.block()):
            await done(abort(db.tx, "orders", dedup_id=":é%s", reason="\0"))
            await done(signal(db.tx, "orders", "go", "5 €", dedup_id="d"))
            admin.execute("select phxqueue.hold_lease(gen_random_uuid())")
            with pytest.raises(PhxQueueError, match="upgrade_required"):
                await done(abort(db.tx, "refused", dedup_id="d"))

    asyncio.run(main())
    rows = admin.execute("select queue, message from phxqueue.outbox order by id").fetchall()
    assert rows == [
        ("orders", {"abort": {"reason": "\0"}, "dedup_id": ":é%s"}),
        ("orders", {"signal": {"name": "go", "value": '"5 €"'}, "dedup_id": "d"}),
    ]
