"""A Celery application. As a program, it sends its tasks. Its worker prints a line for each attempt."""

import os
import time

from celery import Celery

app = Celery("tasks", broker="sqs://")
app.conf.broker_transport_options = {"region": "us-east-1", "wait_time_seconds": 10}
app.conf.task_acks_late = True


def report(text):
    os.write(1, f"ran {text}\n".encode())


@app.task
def plain(number):
    report(f"plain {number}")


@app.task(bind=True, max_retries=2)
def flaky(self):
    report(f"flaky {self.request.retries}")
    if self.request.retries < 2:
        raise self.retry(countdown=1)


@app.task
def later(due):
    report("later early" if time.time() < due else "later")


if __name__ == "__main__":
    later.apply_async([time.time() + 3], countdown=3)
    flaky.delay()
    for number in range(20):
        plain.delay(number)
