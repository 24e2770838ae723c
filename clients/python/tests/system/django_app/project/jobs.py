"""Handlers that use Django's models."""

from dataclasses import dataclass

import phxqueue
import phxqueue.django

from .models import Entry

handlers = phxqueue.Handlers()


@dataclass
class Note:
    text: str


@handlers.on("notes", schema=Note, concurrency=5)
def store(message):
    Entry.objects.create(text=message.body.text)
    message.send_on_ack(phxqueue.django.get_client().queue("echoes"), message.body.text)
    return message.attempt


@handlers.on("echoes", concurrency=5)
async def echo(message):
    await Entry.objects.acreate(text=f"echo of {message.body}")
    await phxqueue.django.asend("lengths", len(message.body))


@handlers.on_batch("lengths")
def store_lengths(messages):
    Entry.objects.bulk_create(Entry(text=f"length {message.body}") for message in messages)


def count(message):
    return Entry.objects.count()
