"""The job in Celery, on a quorum queue. As in PhxQueue, a send is confirmed, and the ack follows the job."""

import os

import job
from celery import Celery


def make_app(queue, confirms=True):
    app = Celery(broker=os.environ["AMQP_URL"], set_as_current=False)
    app.conf.update(
        broker_transport_options={"confirm_publish": confirms},
        task_default_queue=queue,
        task_default_queue_type="quorum",
        task_default_exchange_type="topic",
        task_acks_late=True,
        task_ignore_result=True,
        worker_enable_remote_control=False,
    )
    app.task(name="job", shared=False)(job.run)
    return app


app = make_app(os.environ.get("QUEUE", "celery"))
