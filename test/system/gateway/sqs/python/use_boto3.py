"""Calls every operation through boto3, which takes its endpoint and keys from the environment."""

import json
import time

import boto3
from botocore.exceptions import ClientError

sqs = boto3.client("sqs")


def code_of(call, **parameters):
    try:
        call(**parameters)
    except ClientError as error:
        return error.response["Error"]["Code"]
    return "ok"


def receive(url):
    reply = sqs.receive_message(
        QueueUrl=url, MaxNumberOfMessages=10, WaitTimeSeconds=20, AttributeNames=["All"], MessageAttributeNames=["All"]
    )
    return reply["Messages"]


def arn_of(url):
    return sqs.get_queue_attributes(QueueUrl=url, AttributeNames=["QueueArn"])["Attributes"]["QueueArn"]


def until(holds):
    for _ in range(1200):
        if holds():
            return
        time.sleep(0.1)
    raise TimeoutError


fifo = {"FifoQueue": "true", "ContentBasedDeduplication": "true", "VisibilityTimeout": "3600"}
dead = sqs.create_queue(QueueName="dead.fifo", Attributes=fifo)["QueueUrl"]
url = sqs.create_queue(QueueName="jobs.fifo", Attributes=fifo, tags={"a": "1"})["QueueUrl"]
policy = json.dumps({"deadLetterTargetArn": arn_of(dead), "maxReceiveCount": "1"})
sqs.set_queue_attributes(QueueUrl=url, Attributes={"RedrivePolicy": policy})
assert sqs.get_queue_url(QueueName="jobs.fifo")["QueueUrl"] == url
assert sqs.list_dead_letter_source_queues(QueueUrl=dead)["queueUrls"] == [url]
pages = sqs.get_paginator("list_queues").paginate(PaginationConfig={"PageSize": 1})
assert [page["QueueUrls"] for page in pages][:2] == [[dead], [url]]
sqs.tag_queue(QueueUrl=url, Tags={"b": "2"})
sqs.untag_queue(QueueUrl=url, TagKeys=["a"])
assert sqs.list_queue_tags(QueueUrl=url)["Tags"] == {"b": "2"}

attributes = {"bytes": {"DataType": "Binary", "BinaryValue": b"\x00\xff"}}
sqs.send_message(QueueUrl=url, MessageBody="\u00e9\U0001f600", MessageGroupId="g", MessageAttributes=attributes)
entries = [{"Id": str(at), "MessageBody": body, "MessageGroupId": "g"} for at, body in enumerate("b\0c")]
failed = sqs.send_message_batch(QueueUrl=url, Entries=entries)["Failed"]
assert [(each["Id"], each["Code"]) for each in failed] == [("1", "InvalidMessageContents")]
first, second, third = receive(url)
assert (first["Body"], first["MessageAttributes"]) == ("\u00e9\U0001f600", attributes)
sqs.delete_message(QueueUrl=url, ReceiptHandle=first["ReceiptHandle"])
entry = {"Id": "a", "ReceiptHandle": second["ReceiptHandle"]}
assert "Failed" not in sqs.change_message_visibility_batch(QueueUrl=url, Entries=[{**entry, "VisibilityTimeout": 7200}])
assert "Failed" not in sqs.delete_message_batch(QueueUrl=url, Entries=[entry])
sqs.change_message_visibility(QueueUrl=url, ReceiptHandle=third["ReceiptHandle"], VisibilityTimeout=0)

dead_letters = boto3.resource("sqs").Queue(dead)
until(lambda: dead_letters.reload() or dead_letters.attributes["ApproximateNumberOfMessages"] == "1")
handle = sqs.start_message_move_task(SourceArn=arn_of(dead))["TaskHandle"]
until(lambda: sqs.list_message_move_tasks(SourceArn=arn_of(dead))["Results"][0]["Status"] == "COMPLETED")
assert code_of(sqs.cancel_message_move_task, TaskHandle=handle) == "ResourceNotFoundException"
assert [message["Body"] for message in receive(url)] == ["c"]

sqs.purge_queue(QueueUrl=url)
sqs.delete_queue(QueueUrl=url)
try:
    sqs.get_queue_url(QueueName="jobs.fifo")
    raise AssertionError("the queue still exists")
except sqs.exceptions.QueueDoesNotExist as error:
    assert error.response["Error"]["Code"] == "AWS.SimpleQueueService.NonExistentQueue"
assert code_of(boto3.client("sqs", aws_access_key_id="dummy", aws_secret_access_key="dummy").list_queues) == (
    "InvalidClientTokenId"
)
print("done")
