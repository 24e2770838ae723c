import phxqueue
import phxqueue.django

from .models import Booking, Order

CENTS_MAX = 1_000_000

handlers = phxqueue.Handlers()


def mark_failed(error: BaseException, message: phxqueue.Message) -> None:
    Order.objects.filter(id=message.body["order_id"], state="placed").update(state="failed")


@handlers.on("orders", concurrency=10, on_dead_letter=mark_failed)
def book(message: phxqueue.Message) -> None:
    def write() -> None:
        order = Order.objects.get(id=message.body["order_id"])
        if order.cents > CENTS_MAX:
            raise phxqueue.NonRetryableError("the amount is above the limit")
        Booking.objects.create(order=order, cents=order.cents)
        order.state = "booked"
        order.save()

    phxqueue.django.claim(message, work=write)
