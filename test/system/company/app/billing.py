"""The monthly billing. Run it with `python -m phxqueue work billing:handlers`."""

import json
import os
import urllib.request

import phxqueue

handlers = phxqueue.Handlers()


def post(url, body, headers):
    request = urllib.request.Request(url, json.dumps(body).encode(), headers)
    with urllib.request.urlopen(request) as response:
        return json.load(response)


def call_provider(action, request, idempotency_key):
    return post(f"{os.environ['PROVIDERS_URL']}/{action}", request, {"idempotency-key": idempotency_key})


@handlers.on_start
def announce():
    print("started", flush=True)


@handlers.on("billing-runs")
def run_billing(message):
    step, period = message.step, message.headers["scheduled-for"]
    customers = step.run("list", lambda _: post(f"{os.environ['WEB_URL']}/subscribers", {"at": period}, {}))
    step.spawn("invoice", "invoices", [{"body": {"customer": name, "period": period}} for name in customers])
    report = {"subject": f"accounting {period}"}
    step.run("report", lambda context: call_provider("mail", report, context.idempotency_key))


@handlers.on("invoices")
def bill(message):
    subject = f"{message.body['customer']} {message.body['period']}"
    charge = {"subject": subject, "cents": 900}
    message.step.run("charge", lambda context: call_provider("bill", charge, context.idempotency_key))
    message.send_on_ack("mails", {"subject": subject})
