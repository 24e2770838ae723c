"""The table of cases for claims. A test file subclasses these classes, and provides the fixture `library`."""

from contextlib import nullcontext, suppress

import pytest
from claim_handles import inside, open_handle
from django.db import transaction
from flows import done
from support import PATIENT, TIMEOUT_S, status, until

from phxqueue import PhxQueueError, connect


async def caught_query_error(db, _):
    with suppress(Exception):
        await done(db.insert(None))


async def caught_client_error(db, _):
    with suppress(Exception):
        await done(db.insert(object()))


async def time_limit(_, message):
    message._session.io.post(message._lease.timer.time_out)
    assert message.aborted.wait(TIMEOUT_S)


GIVE_BACKS = {
    "postpone": lambda _, message: message.postpone(1),
    "nack": lambda _, message: message.nack(),
    "release": lambda _, message: message.release(),
}
FAULTS = {
    "caught query error": caught_query_error,
    "caught client error": caught_client_error,
    "rollback": lambda db, _: db.rollback(),
    "rollback in SQL": lambda db, _: db.sql("rollback"),
    "time limit": time_limit,
    **GIVE_BACKS,
}
both_places = pytest.mark.parametrize("in_block", [False, True], ids=["idle", "in block"])


def block_if(db, in_block):
    return inside(db.block() if in_block else nullcontext())


class Cases:
    open = staticmethod(open_handle)

    @pytest.fixture
    def strict(self, flow):
        """Gives the workers of `run` a strict client."""
        with connect(flow.url, strict=True, **PATIENT) as flow.client:
            flow.queue = flow.client.queue(flow.queue.name)
            yield
            flow.close(timeout_ms=0)

    @pytest.fixture
    def run(self, admin, flow, library):
        """Returns a function that handles a message until it has ended, and returns the booked texts.

        The message must be acknowledged, unless `dead_with` is the code of its dead letter.
        """

        def run(handler, dead_with=None):
            async def handle(message):
                run.deliveries += 1
                number = run.deliveries
                try:
                    async with self.open(library) as db:
                        db.is_first = number == 1
                        db.book = lambda: done(db.add(f"delivery {number}"))
                        await handler(db, message)
                finally:
                    ended.append(message.id)

            ended = []
            flow.start(handle, "asyncio" if "async" in library else "blocking")
            until(lambda: status(flow.queue, flow.sent)["state"] in ("settled", "dead"))
            until(lambda: len(ended) == run.deliveries)
            flow.close()
            assert [getattr(each, "code", each) for each in flow.dead_letters] == [dead_with] * bool(dead_with)
            return [text for (text,) in admin.execute("select text from project_entry order by 1")]

        # Each test's queue has the same name.
        admin.execute("delete from phxqueue.inbox")
        run.deliveries = 0
        return run


class WithWork(Cases):
    @pytest.fixture(autouse=True)
    def without_commit_checks(self, monkeypatch):
        for name in ("watch_psycopg", "watch_sqlalchemy", "watch_session", "expect_commit", "_note_claim"):
            monkeypatch.setattr(f"phxqueue.postgres._handles.{name}", lambda *_: None)
        monkeypatch.setattr("phxqueue.django._claims._watch", lambda *_: None)

    @both_places
    @pytest.mark.parametrize("fault", FAULTS)
    def test_a_fault_in_work_books_once_although_the_handler_catches_it(self, run, library, fault, in_block):
        async def handle(db, message):
            async def work():
                await db.book()
                if db.is_first:
                    await done(FAULTS[fault](db, message))

            async with block_if(db, in_block):
                with suppress(PhxQueueError):
                    await db.claim(message, work)

        # Only an ORM rolls back after an error that has not reached the database.
        is_harmless = fault == "caught client error" and library != "django" and "session" not in library
        assert run(handle) == ["delivery 1" if is_harmless else "delivery 2"]

    def test_a_rollback_to_an_earlier_savepoint_books_once(self, run):
        async def handle(db, message):
            async def work():
                if db.is_first:
                    await done(db.sql("rollback to earlier"))
                await db.book()

            async with inside(db.block()):
                await done(db.sql("savepoint earlier"))
                with suppress(Exception):
                    await db.claim(message, work)

        assert run(handle) == ["delivery 2"]

    def test_a_transaction_that_may_never_commit_is_refused(self, run, flow, library):
        async def handle(db, message):
            if db.is_first:
                if library == "django":
                    transaction.set_autocommit(False)
                await done(db.sql("select 1"))
            await db.claim(message, db.book)

        assert run(handle) == ["delivery 2"]
        assert [error.code for error in flow.errors] == ["invalid_argument"]

    def test_an_ack_in_work_is_refused(self, run, flow):
        async def handle(db, message):
            await db.claim(message, message.ack if db.is_first else db.book)

        assert run(handle) == ["delivery 2"]
        assert [error.code for error in flow.errors] == ["invalid_argument"]

    def test_a_postponement_is_not_reported_as_a_failure(self, run, flow):
        async def handle(db, message):
            await db.claim(message, lambda: message.postpone(1) if db.is_first else db.book())

        assert (run(handle), flow.errors) == (["delivery 2"], [])

    @pytest.mark.parametrize("around", ["claim", "step", "ack"])
    def test_a_caught_failure_also_fails_what_would_hide_it(self, run, around):
        async def handle(db, message):
            async def inner():
                with suppress(PhxQueueError):
                    await db.claim(message, lambda: caught_query_error(db, None) if db.is_first else db.book(), "inner")

            if around == "claim":
                await db.claim(message, inner)
            elif around == "step":
                await done(message.step.run("book", db.adapt(inner)))
            else:
                await inner()
                await done(message.ack())

        assert run(handle) == ["delivery 2"]

    def test_the_claim_commits_nothing_inside_a_block(self, run):
        async def handle(db, message):
            async with inside(db.block()):
                await db.claim(message, db.book)
                assert not db.is_first

        assert run(handle) == ["delivery 2"]

    @both_places
    def test_correct_handlers_are_not_refused(self, run, flow, in_block):
        async def handle(db, message):
            async def use_savepoint():
                await done(db.add("savepoint"))
                with suppress(Exception):
                    async with inside(db.savepoint()):
                        await done(db.insert(None))

            async def decline():
                await done(db.insert("declined"))
                raise LookupError

            async with block_if(db, in_block):
                assert [await db.claim(message, db.book) for _ in range(2)] == [True, False]
                assert await db.claim(message, lambda: None, "nothing to write")
                assert await db.claim(message, use_savepoint, "savepoint")
                assert await db.claim(message, lambda: db.claim(message, lambda: db.add("inner"), "inner"), "outer")
                with suppress(LookupError):
                    await db.claim(message, decline, "declined")
                with pytest.raises(Exception, match="not-null"):
                    await db.claim(message, lambda: db.add(None), "invalid")
                with suppress(PhxQueueError):
                    await db.claim(message, lambda: caught_query_error(db, None), "repeated")
                assert await db.claim(message, lambda: db.add("repeated"), "repeated")

        assert (run(handle), flow.errors) == (["delivery 1", "inner", "repeated", "savepoint"], [])


class WithCommitInWork(Cases):
    @both_places
    def test_a_commit_and_an_error_make_a_dead_letter(self, run, in_block):
        async def handle(db, message):
            async def work():
                await done(db.insert("debit"))
                await done(db.sql("commit"))
                raise LookupError

            async with block_if(db, in_block):
                await db.claim(message, work)

        assert (run(handle, "partly_committed"), run.deliveries) == (["debit"], 2)

    @both_places
    def test_a_commit_and_further_writes_book_once(self, run, flow, in_block):
        async def handle(db, message):
            async def work():
                await done(db.insert("debit"))
                await done(db.sql("commit"))
                await done(db.add("credit"))

            async with block_if(db, in_block):
                await db.claim(message, work)

        assert (run(handle), len(flow.errors)) == (["credit", "debit"], 1)

    @both_places
    def test_a_helper_that_commits_as_its_last_act_books_once(self, run, flow, library, in_block):
        if library in ("django", "psycopg", "psycopg-async"):
            pytest.skip("the library refuses a commit inside a block")

        async def handle(db, message):
            async def work():
                await db.book()
                await done(db.tx.commit())

            async with block_if(db, in_block):
                await db.claim(message, work)

        assert (run(handle), [error.code for error in flow.errors]) == (["delivery 1"], ["rolled_back"])

    @pytest.mark.parametrize("place", ["before", "inside"])
    def test_immediate_constraints_leave_no_mark(self, run, flow, place):
        async def handle(db, message):
            async def work():
                await db.book()
                if place == "inside":
                    await done(db.sql("set constraints all immediate"))

            async with inside(db.block()):
                if place == "before":
                    await done(db.sql("set constraints all immediate"))
                await db.claim(message, work)
            if db.is_first:
                await done(message.release())

        assert (run(handle), flow.errors, run.deliveries) == (["delivery 1"], [], 2)


@pytest.mark.usefixtures("strict")
class WithStrictClient(Cases):
    @both_places
    def test_a_commit_through_sqlalchemy_is_refused(self, run, flow, library, in_block):
        if "sqlalchemy" not in library:
            pytest.skip("just SQLAlchemy announces a commit")

        async def handle(db, message):
            async def work():
                await db.book()
                if db.is_first:
                    await done(db.tx.commit())

            with suppress(PhxQueueError):
                async with block_if(db, in_block):
                    await db.claim(message, work)

        assert (run(handle), [error.code for error in flow.errors]) == (["delivery 2"], ["invalid_argument"])

    @both_places
    def test_a_caught_error_of_the_work_is_acknowledged(self, run, flow, in_block):
        async def handle(db, message):
            async with block_if(db, in_block):
                with pytest.raises(Exception, match="not-null"):
                    await db.claim(message, lambda: db.add(None))
                await db.claim(message, db.book, "declined")

        assert (run(handle), flow.errors) == (["delivery 1"], [])

    def test_a_claim_without_work_fails_the_attempt_and_stores_nothing(self, run, flow):
        async def handle(db, message):
            async with inside(db.block()):
                with suppress(PhxQueueError):
                    await (done(db.raw_claim(message)) if db.is_first else db.claim(message, db.book))

        assert (run(handle), [error.code for error in flow.errors]) == (["delivery 2"], ["invalid_argument"])


class WithCommitChecks(Cases):
    @pytest.fixture
    def is_watched(self, library):
        if library == "psycopg2":
            pytest.skip("the commit of bare psycopg2 has no check")

    @both_places
    def test_each_step_has_its_own_claim(self, run, flow, caplog, in_block):
        async def handle(db, message):
            async def book():
                async with block_if(db, in_block):
                    return await db.claim(message, db.book)

            for name in ("first", "second"):
                assert await done(message.step.run(name, db.adapt(book)))

        assert (run(handle), flow.errors) == (["delivery 1"] * 2, [])
        assert "without committing" not in caplog.text

    def test_an_error_that_is_caught_after_the_work_fails_the_block(self, run, is_watched):
        async def handle(db, message):
            async with inside(db.block()):
                await db.claim(message, db.book)
                if db.is_first:
                    await caught_query_error(db, message)

        assert run(handle) == ["delivery 2"]

    @pytest.mark.parametrize("give_back", GIVE_BACKS)
    def test_a_claim_without_work_does_not_commit_once_its_message_is_given_back(self, run, is_watched, give_back):
        async def handle(db, message):
            async with inside(db.block()):
                if await done(db.raw_claim(message)):
                    await done(GIVE_BACKS[give_back](db, message) if db.is_first else db.book())

        assert run(handle) == ["delivery 2"]

    @pytest.mark.parametrize("claim", ["named", "committed", "undone", "with work"])
    def test_a_postponement_leaves_other_commits_alone(self, run, flow, claim):
        async def handle(db, message):
            if not db.is_first:
                return
            async with inside(db.block()):
                with suppress(LookupError):
                    async with inside(db.savepoint()):
                        options = {"named": {"name": "part"}, "with work": {"work": int}}.get(claim, {})
                        assert await done(db.raw_claim(message, **options))
                        if claim == "undone":
                            raise LookupError
                await db.book()
                if claim != "committed":
                    await done(message.postpone(1))
            if claim == "committed":
                await done(message.postpone(1))

        assert (run(handle), flow.errors) == (["delivery 1"], [])
