"""The librdkafka consumer of `../racks.ts`."""
import sys
import time

from confluent_kafka import Consumer, TopicPartition

bootstrap, topic, rack = sys.argv[1:]
consumer = Consumer(
    {"bootstrap.servers": bootstrap, "client.rack": rack, "group.id": topic, "enable.auto.commit": False, "auto.offset.reset": "error"}
)
consumer.assign([TopicPartition(topic, partition, 0) for partition in consumer.list_topics(topic).topics[topic].partitions])
while True:
    record = consumer.poll()
    if record.error():
        sys.exit(str(record.error()))
    print(record.partition(), record.offset(), time.monotonic_ns() - int(record.key()), flush=True)
