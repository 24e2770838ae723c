from django.db import transaction
from django.forms import modelform_factory
from django.http import JsonResponse
from django.urls import path
from django.views.decorators.http import require_POST

import phxqueue.django

from .models import Order
from .tasks import add_up

OrderForm = modelform_factory(Order, fields=["customer", "cents"])


@require_POST
def place_order(request):
    form = OrderForm(request.POST)
    if not form.is_valid():
        return JsonResponse(form.errors, status=400)
    with transaction.atomic():
        order = form.save()
        phxqueue.django.send("orders", {"order_id": order.id}, key=order.customer)
    return JsonResponse({"order_id": order.id}, status=202)


@require_POST
def start_total(request, customer):
    return JsonResponse({"result_id": add_up.enqueue(customer).id}, status=202)


def show_total(request, result_id):
    result = add_up.get_result(result_id)
    cents = result.return_value if result.status == "SUCCESSFUL" else None
    return JsonResponse({"status": result.status, "cents": cents})


def show_backlog(request):
    group = phxqueue.django.get_client().queue("orders").group().info()
    return JsonResponse({"ready": group["ready"], "dead": group["dead"]})


urlpatterns = [
    path("orders", place_order),
    path("customers/<customer>/total", start_total),
    path("totals/<result_id>", show_total),
    path("backlog", show_backlog),
]
