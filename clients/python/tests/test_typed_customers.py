"""Typed bodies and results as a web application sends them."""

from decimal import Decimal

from pydantic import BaseModel
from support import TIMEOUT_MS


class Address(BaseModel):
    city: str | None = None
    street: str | None = None


class Patch(BaseModel):
    name: str | None = None
    phone: str | None = None
    credit: Decimal = Decimal(0)
    addresses: list[Address] = []


def test_a_partial_update_stays_partial_in_a_retry_and_as_a_result(client, queue):
    patch = Patch(phone=None, credit=Decimal("1.10"), addresses=[Address(city="Oslo"), Address(street=None)])
    patches, seen = client.queue(queue.name, schema=Patch), []

    def apply(message):
        seen.append(message.body)
        if len(seen) == 1:
            raise ConnectionError
        return message.body

    sent = patches.send(patch)
    patches.work(apply)
    seen.append(patches.result(sent.id, schema=Patch, timeout_ms=TIMEOUT_MS))
    assert [each.model_dump(exclude_unset=True) for each in seen] == [patch.model_dump(exclude_unset=True)] * 3
