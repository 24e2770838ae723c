"""An order that an operator redrives, and one that its customer cancels."""

import asyncio

import pytest
from flows import DAY_MS
from support import TIMEOUT_MS

import phxqueue


def test_a_redrive_from_a_quick_step_does_not_repeat_the_slow_charge_beside_it(flow):
    addresses, charges, labels = set(), set(), set()

    async def order(message):
        checked = asyncio.Event()

        async def check():
            await message.step.run("address", lambda context: addresses.add(context.idempotency_key))
            checked.set()

        async def charge(context):
            await checked.wait()
            charges.add(context.idempotency_key)

        await asyncio.gather(check(), message.step.run("charge", charge))
        await message.step.run("label", lambda context: labels.add(context.idempotency_key))
        if len(addresses) == 1:
            raise phxqueue.NonRetryableError("no such street")

    flow.run(order)
    flow.queue.redrive_dead_letters(ids=[flow.sent.id], from_step="address")
    flow.settle()
    assert (len(addresses), len(charges), len(labels)) == (2, 1, 2)


def test_a_customer_who_asks_again_learns_which_signal_was_read(flow):
    def send(name, timeout_ms=TIMEOUT_MS):
        return flow.queue.signal(flow.sent.id, name, True, id=name, until_read=True, timeout_ms=timeout_ms)

    def order(message):
        message.step.sleep("review", DAY_MS)
        message.step.wait_for_any("decision", ["confirm", "cancel"])

    flow.run(order, "blocking")
    for name in ("confirm", "cancel"):
        with pytest.raises(phxqueue.PhxQueueError) as raised:
            send(name, 50)
        assert raised.value.code == "timeout"
    flow.settle()
    flow.skip()
    send("confirm")
    with pytest.raises(phxqueue.PhxQueueError) as raised:
        send("cancel")
    assert raised.value.code == "message_finished"
