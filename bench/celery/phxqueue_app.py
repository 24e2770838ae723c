"""The job in PhxQueue."""

import os

import job

import phxqueue

handlers = phxqueue.Handlers()


@handlers.on(os.environ["QUEUE"])
def handle(message):
    job.run(*message.body)
