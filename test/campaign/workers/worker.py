"""The Python worker program: `worker.py URLS DELIVERIES QUEUES`. It shares the workflows with worker.ts."""

import json
import os
import ssl
import sys
import uuid

import phxqueue

tls = ssl.create_default_context(cafile=os.environ["PHXQUEUE_CA_FILE"])
client = phxqueue.connect(sys.argv[1].split(","), api_key=os.environ["PHXQUEUE_API_KEY"], tls=tls)
deliveries = os.open(sys.argv[2], os.O_WRONLY | os.O_APPEND)


def record(message: phxqueue.Message) -> None:
    line = json.dumps({"consumer": "orders/python", "token": message.body, "id": message.id})
    os.write(deliveries, f"{line}\n".encode())


def purchase(message: phxqueue.Message) -> object:
    step = message.step
    nonce = step.run("nonce", lambda: str(uuid.uuid4()))
    step.spawn("spawn", client.queue("parcels"), ({"body": f"{nonce}/{index}"} for index in range(3)))
    step.sleep("sleep", 100)
    approval = step.wait_for("approval")
    children = sorted(step.join("join").children(), key=lambda child: child.index)
    return {"nonce": nonce, "approval": approval, "children": [child.result for child in children]}


def fail_once(context: phxqueue.StepContext) -> None:
    if context.attempt == 1:
        raise RuntimeError("a planned failure")


def saga(message: phxqueue.Message) -> object:
    step = message.step
    turn = step.wait_for_any("turn", ["turn"])
    step.run("flaky", fail_once, retry={"max_attempts": 100, "backoff_min_ms": 50, "backoff_max_ms": 50})
    booking = step.invoke("book", "bookings", f"{message.body}/{turn.value}")
    return step.continue_as_new(booking) if step.carried is None else [step.carried, booking]


def errand(message: phxqueue.Message) -> object:
    queue = client.queue("from-python")
    options = {"dedup_id": message.body, "key": "a", "tenant": "acme", "priority": 7}
    sent = queue.send(message.body, delay_ms=100, **options)
    [again] = queue.send_batch([{"body": "duplicate", **options}])
    result = queue.result(sent.id)
    message.send_on_ack(queue, f"{message.body}/follow-up")
    is_duplicate = again.duplicate and again.id == sent.id
    return {"is_duplicate": is_duplicate, "result": result, "outcome": queue.get(sent.id)["groups"][0]["outcome"]}


queues = sys.argv[3].split(",")
if "orders" in queues:
    client.queue("orders").work(record, group="python", concurrency=4, per_key=3)
if "purchases" in queues:
    client.queue("purchases").work(purchase, concurrency=2)
if "sagas" in queues:
    client.queue("sagas").work(saga, concurrency=2)
if "errands" in queues:
    client.queue("errands").work(errand)
print("ready", flush=True)
sys.stdin.read()
os._exit(0)
