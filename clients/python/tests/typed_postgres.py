"""mypy checks this file, and nothing runs it. Each library's handle must pass without a cast."""

import psycopg
from sqlalchemy import Engine
from sqlalchemy.ext.asyncio import AsyncEngine, AsyncSession, async_scoped_session
from sqlalchemy.orm import Session, scoped_session
from typing_extensions import assert_type

import phxqueue
import phxqueue.django
from phxqueue.postgres import aabort, abort, aclaim, ainstall, asend, asignal, claim, install, send, signal


def blocking(
    engine: Engine, scoped: scoped_session[Session], message: phxqueue.Message[int], queue: phxqueue.Queue[int]
) -> None:
    with Session(engine) as session, session.begin() as began:
        assert_type(claim(session, message), bool)
        assert_type(send(session, queue, message.body, key="k"), str)
        claim(began, message, "name", keep_ms=1_000)
        claim(scoped, message)
        assert_type(claim(session, message, work=session.flush), bool)
        send(session, queue, "text")  # type: ignore[misc]
        abort(session, queue, dedup_id="d", tenant=1, reason="cancelled")
        signal(scoped, "orders", "approved", True, outbox_id="id", id=1)
        abort(session, queue, message_id="id")  # type: ignore[call-arg]
    with engine.begin() as connection:
        install(connection)
    with psycopg.connect() as driver, driver.transaction() as tx:
        claim(driver, message)
        claim(tx, message)
        send(driver.cursor(), "receipts", {"cents": 1})
    claim(engine, message)  # type: ignore[arg-type]
    assert_type(phxqueue.django.claim(message), bool)


async def awaiting(
    engine: AsyncEngine, scoped: async_scoped_session[AsyncSession], message: phxqueue.AsyncMessage
) -> None:
    async with AsyncSession(engine) as session, session.begin():
        assert_type(await aclaim(session, message), bool)
        assert_type(await aclaim(session, message, work=session.flush), bool)
        assert_type(await asend(scoped, "receipts", message.body), str)
        await aabort(session, "orders", outbox_id="id")
        await asignal(scoped, "orders", "approved", dedup_id="d")
        claim(session, message)  # type: ignore[arg-type]
    async with engine.begin() as connection:
        await ainstall(connection)
    async with await psycopg.AsyncConnection.connect() as driver, driver.transaction() as tx:
        await aclaim(driver, message)
        await aclaim(tx, message)
        await aclaim(driver.cursor(), message)
