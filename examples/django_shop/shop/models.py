from django.db import models


class Order(models.Model):
    customer = models.CharField(max_length=50)
    cents = models.PositiveIntegerField()
    state = models.CharField(max_length=10, default="placed")  # or "booked", or "failed"


class Booking(models.Model):
    order = models.ForeignKey(Order, on_delete=models.PROTECT)
    cents = models.PositiveIntegerField()
