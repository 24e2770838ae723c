from django.test import TestCase

import phxqueue
from phxqueue.django.testing import run_handler, run_sent, sent_messages

from .jobs import book
from .models import Booking, Order


class OrderTests(TestCase):
    def test_an_order_is_sent_under_its_customer(self):
        reply = self.client.post("/orders", {"customer": "c-42", "cents": 350})
        [message] = sent_messages("orders")
        self.assertEqual(message.body, reply.json())
        self.assertEqual(message["key"], "c-42")

    def test_a_booked_order_counts_towards_the_total(self):
        self.client.post("/orders", {"customer": "c-42", "cents": 350})
        self.client.post("/customers/c-42/total")
        _, total = run_sent()
        self.assertEqual(total.result["value"], 350)

    def test_a_second_delivery_books_nothing(self):
        order = Order.objects.create(customer="c-42", cents=350)
        run_handler(book, {"order_id": order.id}, id="m-1")
        run_handler(book, {"order_id": order.id}, id="m-1", attempt=2)
        self.assertEqual(Booking.objects.count(), 1)

    def test_an_amount_above_the_limit_is_not_retried(self):
        order = Order.objects.create(customer="c-42", cents=2_000_000)
        with self.assertRaises(phxqueue.NonRetryableError):
            run_handler(book, {"order_id": order.id})
