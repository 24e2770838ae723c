from django.db.models import Sum

from .models import Booking

try:
    from django.tasks import task
except ImportError:  # Django 5.2
    from django_tasks import task


@task
def add_up(customer: str) -> int:
    return Booking.objects.filter(order__customer=customer).aggregate(total=Sum("cents", default=0))["total"]
