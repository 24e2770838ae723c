"""The Python worker program: `worker.py URLS DELIVERIES`. It shares the workflows with the workers of worker.ts."""

import json
import os
import sys
import uuid

import phxqueue

client = phxqueue.connect(sys.argv[1].split(","))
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


client.queue("orders").work(record, group="python", concurrency=4, per_key=3)
client.queue("purchases").work(purchase, concurrency=2)
print("ready", flush=True)
sys.stdin.read()
os._exit(0)
