"""A handler that reports what its process refuses, and queues that have their own clients."""

import os

import phxqueue
from phxqueue._pool.files import given_flag

lenient = phxqueue.Client(os.environ["PHXQUEUE_URL"]).queue(os.environ["QUEUE"])
strict = phxqueue.Client(os.environ["PHXQUEUE_URL"], strict=True).queue(os.environ["QUEUE"])


def report(message):
    try:
        message.progress({1: "a", "1": "b"})
    except phxqueue.PhxQueueError as error:
        return [error.code, given_flag("strict")]
