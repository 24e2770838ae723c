"""The table of cases for the claim that owns its transaction. A test file provides the fixture `library`."""

from contextlib import suppress

import pytest
from claim_cases import FAULTS, Cases
from claim_databases import open_database
from claim_handles import INSERT
from commit_proxy import commit_proxy
from django.db import connections
from flows import done, fail
from support import ROOT

from phxqueue import PhxQueueError, postgres
from phxqueue.postgres._statements import sqlstate_of

OWN_FAULTS = ["caught query error", "rollback in SQL", "time limit", "postpone", "nack", "release"]


def codes(flow):
    return [getattr(error, "code", None) for error in flow.errors]


def renew_django_pool():
    connections["default"].close_pool()
    connections["default"].pool.open(wait=True)


class OwnCases(Cases):
    open = staticmethod(open_database)

    @pytest.fixture(autouse=True)
    def without_patches(self, monkeypatch):
        for name in ("watch_psycopg", "watch_sqlalchemy", "watch_session", "expect_commit"):
            monkeypatch.setattr(f"phxqueue.postgres._handles.{name}", None)
        monkeypatch.setattr("phxqueue.django._claims.watch_atomic", None)


class OwnTransaction(OwnCases):
    @pytest.fixture
    def strict_django(self, request, library):
        """In Django, a lenient handler may catch the error of a deferred constraint."""
        if library == "django":
            request.getfixturevalue("strict")

    @pytest.fixture
    def new_django_pool(self, admin, library):
        yield
        if library == "django":
            renew_django_pool()

    @pytest.fixture
    def proxy(self, new_django_pool, postgres, library):
        with commit_proxy(int(postgres["PGPORT"])) as proxy, pytest.MonkeyPatch.context() as patch:
            patch.setenv("PGPORT", str(proxy.server_address[1]))
            if library == "django":
                renew_django_pool()
            yield proxy

    def test_the_claim_returns_after_its_commit_and_a_repetition_skips(self, run, flow, admin):
        answers = []

        async def handle(db, message):
            answers.append(await db.claim(message, db.book))
            answers.append(admin.execute("select count(*) from project_entry").fetchone()[0])
            if db.is_first:
                await done(message.release())

        assert (run(handle), flow.errors, answers) == (["delivery 1"], [], [True, 1, False, 1])

    @pytest.mark.parametrize("fault", OWN_FAULTS)
    def test_a_fault_in_work_books_once_although_the_handler_catches_it(self, run, library, fault):
        caught = []

        async def handle(db, message):
            async def work():
                await db.book()
                if db.is_first:
                    await done(FAULTS[fault](db, message))

            try:
                await db.claim(message, work)
            except PhxQueueError as error:
                caught.append(error.code)

        is_given_back = fault in ("postpone", "nack", "release")
        # The worker cancels an async handler at its time limit.
        is_cancelled = fault == "time limit" and "async" in library
        assert run(handle) == ["delivery 2"]
        assert caught == ["suspended" if is_given_back else "rolled_back"] or (is_cancelled and caught == [])

    @pytest.mark.parametrize("error", ["declined", "not-null"])
    def test_a_caught_error_of_the_work_is_acknowledged_without_its_writes(self, run, flow, error):
        async def handle(db, message):
            async def work():
                await done(db.insert("debit"))
                await done(fail(LookupError("declined")) if error == "declined" else db.add(None))

            with pytest.raises(Exception, match=error):
                await db.claim(message, work)

        assert (run(handle), flow.errors) == ([], [])

    def test_a_deferred_constraint_fails_the_attempt_although_the_handler_catches_it(self, strict_django, run):
        caught = []

        async def handle(db, message):
            async def work():
                await db.book()
                await done(db.sql("create temp table late (id int unique deferrable initially deferred)"))
                await done(db.sql("insert into late values (1), (1)" if db.is_first else "drop table late"))

            try:
                await db.claim(message, work)
            except Exception as error:
                caught.append(sqlstate_of(error))

        assert (run(handle), caught) == (["delivery 2"], ["23505"])

    @pytest.mark.parametrize("repeats", [False, True])
    def test_a_serialization_failure_fails_the_attempt_unless_the_claim_is_repeated(
        self, new_django_pool, run, admin, repeats
    ):
        caught = []

        async def handle(db, message):
            async def work():
                await done(db.sql("select count(*) from project_entry"))
                await done(db.insert("booked"))
                if not caught:
                    read = "begin isolation level serializable; select count(*) from project_entry"
                    admin.execute(f"{read}; {INSERT % repr('rival')}; commit")

            try:
                await db.claim(message, work, transaction=db.serializable)
            except Exception as error:
                caught.append(sqlstate_of(error))
                if repeats:
                    assert await db.claim(message, work, transaction=db.serializable)

        assert (run(handle), caught, run.deliveries) == (["booked", "rival"], ["40001"], 1 if repeats else 2)

    @pytest.mark.parametrize("loss", ["request", "reply"])
    def test_a_connection_that_breaks_during_the_commit_books_once(self, proxy, run, flow, loss):
        caught = []

        async def handle(db, message):
            async def work():
                await db.book()
                proxy.loses = loss if db.is_first else None

            try:
                await db.claim(message, work)
            except Exception as error:
                caught.append(isinstance(error, PhxQueueError))
                assert await db.claim(message, lambda: db.add("pool works"), "other")

        booked = "delivery 2" if loss == "request" else "delivery 1"
        assert (run(handle), caught, codes(flow)) == ([booked, "pool works"], [False], ["rolled_back"])

    @pytest.mark.parametrize("place", ["plain", "caught", "replaced", "step with retry", "caught step"])
    def test_a_commit_and_an_error_make_a_dead_letter_at_the_next_delivery(self, run, flow, place):
        shipped = []

        async def handle(db, message):
            async def work():
                await done(db.insert("debit"))
                await done(db.sql("commit"))
                await done(db.insert(None))

            async def book():
                await db.claim(message, work)

            try:
                if "step" in place:
                    retry = {"max_attempts": 5, "backoff_min_ms": 0, "backoff_max_ms": 0}
                    await done(message.step.run("book", db.adapt(book), retry=retry))
                else:
                    await book()
            except Exception as error:
                if "caught" not in place:
                    raise LookupError() if place == "replaced" else error from None
            if place == "caught step":
                await done(message.step.run("ship", lambda: shipped.append(message.id)))

        assert run(handle, "partly_committed") == ["debit"]
        assert (run.deliveries <= 2, shipped) == (True, [])
        assert f"the claim of message {flow.sent.id}" in str(flow.dead_letters[0])
        assert "delete the row of phxqueue.inbox" in str(flow.dead_letters[0])

    @pytest.mark.parametrize("in_step", [False, True])
    def test_a_commit_and_further_writes_book_once(self, run, flow, in_step):
        async def handle(db, message):
            async def work():
                await done(db.insert("debit"))
                await done(db.sql("commit"))
                await done(db.add("credit"))

            if in_step:
                await done(message.step.run("earlier", lambda: None))
                await done(message.step.run("book", db.adapt(lambda: db.claim(message, work))))
            else:
                await db.claim(message, work)

        assert (run(handle), codes(flow)) == (["credit", "debit"], ["rolled_back"])

    @pytest.mark.parametrize("sql", ["set constraints all immediate", "set local role pg_signal_backend"])
    def test_the_work_may_change_its_transaction(self, run, flow, sql):
        async def handle(db, message):
            async def work():
                await done(db.insert("booked"))
                await done(db.sql(sql))

            if await db.claim(message, work):
                await done(message.release())

        assert (run(handle), flow.errors, run.deliveries) == (["booked"], [], 2)

    def test_the_claim_works_on_the_schema_of_release_0_7_0(self, new_django_pool, run, flow, admin, request):
        admin.execute("alter schema phxqueue rename to current")
        request.addfinalizer(
            lambda: admin.execute("drop schema phxqueue cascade; alter schema current rename to phxqueue")
        )
        admin.execute((ROOT / "test/fixtures/release_0_7_0/postgres_schema.sql").read_text())

        async def handle(db, message):
            async def work():
                await done(db.insert("booked"))
                if db.is_first:
                    await done(db.sql("rollback"))

            if await db.claim(message, work):
                await done(message.release())

        assert (run(handle), codes(flow), run.deliveries) == (["booked"], ["rolled_back"], 3)

    def test_a_strict_client_refuses_a_second_claim_of_a_name(self, strict, run, flow):
        async def handle(db, message):
            await db.claim(message, lambda: db.add("debit"))
            with suppress(PhxQueueError):
                await db.claim(message, lambda: db.add("credit"))

        assert run(handle, "invalid_argument") == ["debit"]
        assert "give each claim its own name" in str(flow.dead_letters[0])


class Pools(OwnCases):
    def test_the_outbox_takes_the_transaction_of_the_work(self, run, flow, admin, library):
        calls = (postgres.asend, postgres.aabort, postgres.asignal)
        send, abort, signal = calls if "async" in library else (postgres.send, postgres.abort, postgres.signal)

        async def handle(db, message):
            async def work():
                await done(send(db.tx, "sent", "5 % é $1"))
                await done(abort(db.tx, "aborted", dedup_id="d"))
                await done(signal(db.tx, "signalled", "go", dedup_id="d"))
                assert not db.is_first

            await db.claim(message, work)

        assert (run(handle), len(flow.errors)) == ([], 1)
        queues = admin.execute("select array_agg(queue order by id) from phxqueue.outbox").fetchone()[0]
        assert queues == ["sent", "aborted", "signalled"]

    def test_the_options_apply_to_one_transaction(self, run, flow):
        async def handle(db, message):
            def work():
                return db.sql(INSERT % "current_setting('transaction_isolation')")

            await db.claim(message, work, "first", transaction=db.serializable)
            await db.claim(message, work, "second")

        assert (run(handle), flow.errors) == (["read committed", "serializable"], [])

    @pytest.mark.parametrize("is_swallowed", [False, True])
    def test_a_commit_through_sqlalchemy_is_refused(self, run, flow, library, is_swallowed):
        if "sqlalchemy" not in library:
            pytest.skip("just SQLAlchemy announces a commit")

        async def handle(db, message):
            async def work():
                await db.book()
                if db.is_first:
                    with suppress(PhxQueueError if is_swallowed else ()):
                        await done(db.tx.commit())

            with suppress(PhxQueueError):
                await db.claim(message, work)
            await db.claim(message, lambda: db.add("pool works"), "other")

        assert (run(handle), codes(flow)) == (["delivery 2", "pool works"], ["invalid_argument"])
