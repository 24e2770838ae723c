"""The registration of handlers for a pool."""

import pytest
from support import stored, until

import phxqueue
from phxqueue._registrations import join_kinds


def handle(message):
    return message


def test_the_decorator_returns_the_function_itself():
    assert phxqueue.Handlers().on("orders", concurrency=10)(handle) is handle


def test_a_second_handler_needs_a_group_of_its_own():
    handlers = phxqueue.Handlers()
    handlers.on("orders")(handle)
    handlers.on("orders", group="audit")(handle)
    with pytest.raises(phxqueue.PhxQueueError, match="has two handlers"):
        handlers.on_batch("orders", group="default")(handle)


@pytest.mark.parametrize(
    ("register", "text"),
    [
        (lambda handlers, _: handlers.on(handle), "needs a queue"),
        (lambda handlers, _: handlers.on("or ders"), "not a valid name"),
        (lambda handlers, _: handlers.on("orders", codec="text"), "must be a phxqueue.Codec"),
        (lambda handlers, _: handlers.on("orders", retries=3)(handle), "'retries' is not an option"),
        (lambda handlers, _: handlers.on("orders", concurrency=0)(handle), "concurrency must be"),
        (lambda handlers, _: handlers.on("orders")(lambda: None), r"takes \(message\)"),
        (lambda handlers, _: handlers.on("orders", on_dead_letter=handle)(handle), r"takes \(error, message\)"),
        (lambda handlers, queue: handlers.on(queue, codec=phxqueue.TEXT), "has its own codec"),
        (lambda handlers, _: handlers.on_start(handle), r"on_start must be a function that takes \(\)"),
        (lambda handlers, _: handlers.on_stop(lambda: (yield)), "on_stop is a generator"),
        (lambda *_: phxqueue.Handlers("http://127.0.0.1:7400"), "takes a client"),
    ],
)
def test_a_mistake_fails_when_the_module_is_imported(queue, register, text):
    with pytest.raises((phxqueue.PhxQueueError, TypeError), match=text):
        register(phxqueue.Handlers(), queue)


def test_a_follow_up_may_name_its_queue(client, queue):
    queue.send(1)
    [message] = queue.receive()
    message.send_on_ack(queue.name, {"next": 2})
    message.ack()
    assert until(lambda: stored(client, queue)) == ['{"next":2}']


async def handle_async(message):
    return message


@pytest.mark.parametrize(
    ("register", "text"),
    [
        (lambda handlers, _: handlers.on("jobs", kind="resize")(handle), 'two handlers of the kind "resize"'),
        (lambda handlers, _: handlers.on("jobs", kind="")(handle), "kind must have 1 to 256 bytes"),
        (lambda handlers, _: handlers.on("jobs", kind="mail", concurrency=3)(handle), "concurrency to 2 and 3"),
        (lambda handlers, _: handlers.on("jobs", kind="mail")(handle_async), "all plain or all async"),
        (lambda handlers, _: handlers.on_batch("jobs")(handle), "cannot share its group with kinds"),
        (lambda handlers, _: handlers.on("jobs", unknown_kind_ms=1), "only to the handler of a kind"),
        (lambda handlers, mail: handlers.on(mail, kind="mail"), "is a kind already"),
        (lambda handlers, mail: handlers.on(mail, schema=int), "set them in queue.kind"),
        (lambda handlers, mail: handlers.on_batch(mail), "on_batch cannot take"),
        (
            lambda handlers, mail: handlers.on(mail)(handle) and join_kinds(handlers._registered, None),
            "different clients",
        ),
    ],
)
def test_kinds_that_cannot_share_a_worker_are_refused(client, register, text):
    handlers = phxqueue.Handlers()
    handlers.on("jobs", kind="resize", concurrency=2)(handle)
    with pytest.raises(phxqueue.PhxQueueError, match=text):
        register(handlers, client.queue("jobs").kind("mail"))


def test_a_kind_may_be_given_as_an_object_or_beside_a_queue_object(client):
    handlers, jobs = phxqueue.Handlers(), client.queue("jobs", codec=phxqueue.TEXT)
    handlers.on(jobs.kind("a"), unknown_kind_ms=None)(handle)
    handlers.on(jobs, kind="b", schema=int)(handle)
    handlers.on(jobs, kind="b", group="audit")(handle_async)
    workers = join_kinds(handlers._registered, None)
    assert [[part.codec.decode(b"1") for part in each.parts] for each in workers] == [["1", 1], ["1"]]
    assert [each.options for each in workers] == [{}, {"group": "audit"}]
