from django.db import transaction

import phxqueue

from .models import Booking, Order

CENTS_MAX = 1_000_000

handlers = phxqueue.Handlers()


def mark_failed(error: BaseException, message: phxqueue.Message) -> None:
    Order.objects.filter(id=message.body["order_id"], state="placed").update(state="failed")


@handlers.on("orders", concurrency=10, on_dead_letter=mark_failed)
def book(message: phxqueue.Message) -> None:
    with transaction.atomic():
        order = Order.objects.select_for_update().get(id=message.body["order_id"])
        if order.state == "booked":
            return  # An earlier delivery has committed.
        if order.cents > CENTS_MAX:
            raise phxqueue.NonRetryableError("the amount is above the limit")
        Booking.objects.create(order=order, cents=order.cents)
        order.state = "booked"
        order.save()
