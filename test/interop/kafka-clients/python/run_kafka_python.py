"""Test program for kafka-python."""
from itertools import islice

from kafka import KafkaAdminClient, KafkaConsumer, KafkaProducer

from orders import SETTINGS, lines, obey, show


def read(consumer, count):
    for message in islice(consumer, int(count)):
        show(message.partition, message.offset, message.key, message.value)


class Program:
    def __init__(self, bootstrap):
        self.settings = {"bootstrap_servers": bootstrap.split(","), **SETTINGS}

    def produce(self, topic):
        producer = KafkaProducer(**self.settings, compression_type="gzip")
        sent = [producer.send(topic, key=key, value=value) for key, value in lines()]
        producer.flush()
        for one in sent:
            one.get()

    def fetch(self, topic, count):
        consumer = KafkaConsumer(topic, **self.settings, auto_offset_reset="earliest")
        read(consumer, count)
        consumer.close()

    def group(self, topic, group, count):
        consumer = KafkaConsumer(topic, **self.settings, group_id=group, auto_offset_reset="earliest", enable_auto_commit=False)
        read(consumer, count)
        consumer.commit()
        consumer.close()

    def create(self, topic, partitions):
        admin = KafkaAdminClient(**self.settings)
        admin.create_topics({topic: {"num_partitions": int(partitions), "replication_factor": 1}})

    def topics(self):
        for topic in KafkaAdminClient(**self.settings).describe_topics():
            print(topic["name"], len(topic["partitions"]), sep="\t")

    def delete(self, topic):
        KafkaAdminClient(**self.settings).delete_topics([topic])


obey(Program)
