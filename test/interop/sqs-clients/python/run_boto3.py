"""Takes a standard queue and a FIFO queue through their life cycles with boto3. Exits with status 1 if a response is unexpected."""
import os

import boto3

sqs = boto3.resource("sqs", endpoint_url=os.environ["AWS_ENDPOINT_URL"])


def check(actual, expected):
    assert actual == expected, f"expected {expected!r}, got {actual!r}"


def receive(queue):
    [message] = queue.receive_messages(WaitTimeSeconds=20, MessageAttributeNames=["All"], MessageSystemAttributeNames=["All"])
    return message


queue = sqs.create_queue(QueueName="boto3", Attributes={"VisibilityTimeout": "600"})
check(sqs.get_queue_by_name(QueueName="boto3").url, queue.url)
check([listed.url for listed in sqs.queues.all()], [queue.url])
queue.set_attributes(Attributes={"VisibilityTimeout": "900"})
check(queue.attributes["VisibilityTimeout"], "900")

body = '{ "price":  1.0, "currency": "€" }'
attributes = {"count": {"DataType": "Number", "StringValue": "7"}, "digest": {"DataType": "Binary", "BinaryValue": b"\x00\xff"}}
sent = queue.send_message(MessageBody=body, MessageAttributes=attributes)
message = receive(queue)
check((message.message_id, message.body, message.message_attributes), (sent["MessageId"], body, attributes))
message.change_visibility(VisibilityTimeout=0)
message = receive(queue)
check(message.attributes["ApproximateReceiveCount"], "2")
message.delete()

queue.send_message(MessageBody="purged")
queue.purge()
queue.send_message(MessageBody="kept")
check(receive(queue).body, "kept")

fifo = sqs.create_queue(QueueName="boto3.fifo", Attributes={"FifoQueue": "true", "ContentBasedDeduplication": "true"})
entries = [{"Id": str(at), "MessageBody": letter, "MessageGroupId": "letters"} for at, letter in enumerate("abac")]
check(len(fifo.send_messages(Entries=entries)["Successful"]), 4)
for letter in "abc":
    message = receive(fifo)
    check(message.body, letter)
    message.delete()

fifo.delete()
queue.delete()
try:
    check(sqs.get_queue_by_name(QueueName="boto3"), "QueueDoesNotExist")
except sqs.meta.client.exceptions.QueueDoesNotExist as error:
    check(error.response["Error"]["Code"], "AWS.SimpleQueueService.NonExistentQueue")
