"""Test program for confluent-kafka, which wraps librdkafka."""
import sys
from threading import Thread

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaException, Producer, ShareConsumer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

from orders import SETTINGS, lines, obey, show


def read(consumer, count):
    while count > 0:
        message = consumer.poll(1)
        if message is None:
            continue
        if message.error():
            raise KafkaException(message.error())
        show(message.partition(), message.offset(), message.key(), message.value())
        count -= 1


class Program:
    def __init__(self, bootstrap):
        self.settings = {"bootstrap.servers": bootstrap, **SETTINGS}

    def produce(self, topic):
        producer = Producer({**self.settings, "enable.idempotence": True, "compression.type": "lz4"})
        failures = []
        for key, value in lines():
            producer.produce(topic, key=key, value=value, on_delivery=lambda error, _: error and failures.append(error))
            producer.poll(0)
        producer.flush()
        if failures:
            raise KafkaException(failures[0])

    def fetch(self, topic, count):
        consumer = Consumer({**self.settings, "group.id": "none", "enable.auto.commit": False})
        partitions = consumer.list_topics(topic).topics[topic].partitions
        consumer.assign([TopicPartition(topic, partition, OFFSET_BEGINNING) for partition in partitions])
        read(consumer, int(count))
        consumer.close()

    def group(self, topic, group, count):
        consumer = Consumer({**self.settings, "group.id": group, "auto.offset.reset": "earliest", "enable.auto.commit": False})
        consumer.subscribe([topic])
        read(consumer, int(count))
        consumer.commit(asynchronous=False)
        consumer.close()

    def share(self, topic, group):
        ended = Thread(target=sys.stdin.buffer.read)
        ended.start()
        with ShareConsumer({**self.settings, "group.id": group, "share.acknowledgement.mode": "explicit"}) as consumer:
            consumer.subscribe([topic])
            while ended.is_alive():
                for message in consumer.poll(0.2):
                    if message.error():
                        raise KafkaException(message.error())
                    show(message.partition(), message.offset(), message.key(), message.value())
                    consumer.acknowledge(message)
                for error in consumer.commit_sync().values():
                    if error:
                        raise error

    def copy(self, name, source, target):
        producer = Producer({**self.settings, "transactional.id": name})
        producer.init_transactions()
        print("ready", flush=True)
        timing = {"session.timeout.ms": 6000, "heartbeat.interval.ms": 500}
        consumer = Consumer({**self.settings, **timing, "group.id": name, "auto.offset.reset": "earliest", "enable.auto.commit": False})
        consumer.subscribe([source])
        while True:
            messages = [message for message in consumer.consume(10, 0.1) if not message.error()]
            if not messages:
                continue
            producer.begin_transaction()
            producer.produce(target, key="aborted", value="aborted")
            producer.flush()
            producer.abort_transaction()
            producer.begin_transaction()
            for message in messages:
                producer.produce(target, key=message.key(), value=message.value())
            ends = {message.partition(): message.offset() + 1 for message in messages}
            offsets = [TopicPartition(source, partition, offset) for partition, offset in ends.items()]
            # Without a timeout, librdkafka can wait forever for a group coordinator that has failed.
            # See docs/clients/kafka-client-issues.md.
            producer.send_offsets_to_transaction(offsets, consumer.consumer_group_metadata(), 15)
            print("written", flush=True)
            producer.commit_transaction()

    def create(self, topic, partitions):
        admin = AdminClient(self.settings)
        admin.create_topics([NewTopic(topic, int(partitions), 1)])[topic].result()

    def topics(self):
        for name, topic in AdminClient(self.settings).list_topics().topics.items():
            print(name, len(topic.partitions), sep="\t")

    def delete(self, topic):
        admin = AdminClient(self.settings)
        admin.delete_topics([topic])[topic].result()


obey(Program)
