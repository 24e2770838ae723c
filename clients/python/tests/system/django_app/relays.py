"""Helpers of the tests that run the relay."""

from support import until


def one(admin, query):
    return (admin.execute(query).fetchone() or [None])[0]


def until_relayed(admin):
    until(lambda: not one(admin, "select sum(waiting) from phxqueue.status"))


def failed_codes(admin):
    return [code for (code,) in admin.execute("select code from phxqueue.failed order by id")]


def outcome_of(queue, **selector):
    return queue.get(**selector)["groups"][0].get("outcome")
