"""The registration of handlers for a pool."""

import pytest
from support import stored, until

import phxqueue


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
