"""The test program for pika. See `clients.ts` for its commands."""
import datetime
import decimal
import itertools
import os
import sys
import time

import pika

nodes = [pika.URLParameters(url) for url in os.environ["AMQP_URLS"].split()]
numbers = itertools.count()


def receive(channel, queue):
    delivery = next(channel.consume(queue))
    channel.basic_ack(delivery[0].delivery_tag)
    channel.cancel()
    return delivery


def typed_properties(channel):
    headers = {"big": 2**40, "price": decimal.Decimal("1.25"), "bytes": b"\xff", "list": [None, {"a": True}]}
    channel.queue_declare("typed", durable=True)
    channel.basic_publish("", "typed", b"a", pika.BasicProperties(headers=headers, correlation_id=b"\xff\x00"))
    _, properties, _ = receive(channel, "typed")
    assert (properties.headers, properties.correlation_id) == (headers, b"\xff\x00"), properties


def topics_and_returns(channel):
    channel.confirm_delivery()
    queue = channel.queue_declare("", exclusive=True).method.queue
    channel.queue_bind("", "amq.topic", "logs.*")
    channel.basic_publish("amq.topic", "logs.error", b"a", mandatory=True)
    assert receive(channel, queue)[2] == b"a"
    try:
        channel.basic_publish("amq.topic", "other", b"b", mandatory=True)
    except pika.exceptions.UnroutableError:
        return
    raise AssertionError("the message was not returned")


def competing_consumers(channel):
    consumers = []
    channel.queue_declare("shared", durable=True)
    channel.basic_qos(prefetch_count=2)
    for tag in "ab":
        channel.basic_consume("shared", lambda _, method, *rest: consumers.append(method.consumer_tag), consumer_tag=tag)
    for _ in range(5):
        channel.basic_publish("", "shared", b"")
    while len(consumers) < 4:
        channel.connection.process_data_events(None)
    assert sorted(consumers) == list("aabb"), consumers


def direct_reply_to(channel):
    replies = []
    channel.queue_declare("requests", durable=True)
    channel.basic_consume("amq.rabbitmq.reply-to", lambda *delivery: replies.append(delivery[3]), auto_ack=True)
    channel.basic_publish("", "requests", b"ping", pika.BasicProperties(reply_to="amq.rabbitmq.reply-to"))
    with channel.connection.channel() as server:
        server.basic_publish("", receive(server, "requests")[1].reply_to, b"pong")
    while not replies:
        channel.connection.process_data_events(0.1)
    assert replies == [b"pong"]


def retry_queue(channel):
    arguments = {"x-message-ttl": 300, "x-dead-letter-exchange": "", "x-dead-letter-routing-key": "retried"}
    channel.queue_declare("retried", durable=True)
    channel.queue_declare("waiting", durable=True, arguments=arguments)
    start = time.monotonic()
    channel.basic_publish("", "waiting", b"a")
    [death] = receive(channel, "retried")[1].headers["x-death"]
    assert time.monotonic() - start > 0.25
    assert death["reason"] == "expired" and isinstance(death["time"], datetime.datetime), death


def transactions(channel):
    channel.queue_declare("committed", durable=True)
    channel.tx_select()
    channel.basic_publish("", "committed", b"a")
    channel.tx_rollback()
    channel.basic_publish("", "committed", b"b")
    channel.tx_commit()
    assert channel.basic_get("committed")[2] == b"b"


def check():
    with pika.BlockingConnection(nodes[0]) as connection:
        for feature in [typed_properties, topics_and_returns, competing_consumers, direct_reply_to, retry_queue, transactions]:
            with connection.channel() as channel:
                feature(channel)
            print(feature.__name__)


def publish(channel, queue):
    channel.confirm_delivery()
    for number in numbers:
        channel.basic_publish("", queue, str(number))
        print(number)
        time.sleep(0.05)


def work(channel, queue):
    channel.basic_qos(prefetch_count=20)
    for method, _, body in channel.consume(queue):
        print(body.decode())
        channel.basic_ack(method.delivery_tag)


def stay_connected(use):
    for node in itertools.cycle(nodes):
        try:
            channel = pika.BlockingConnection(node).channel()
            use(channel, channel.queue_declare("pika.numbers", durable=True).method.queue)
        except (pika.exceptions.AMQPError, OSError) as error:
            print(repr(error), file=sys.stderr)
            time.sleep(0.1)


if sys.argv[1] == "check":
    check()
else:
    stay_connected({"publish": publish, "work": work}[sys.argv[1]])
