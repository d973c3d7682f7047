"""Test program for aiokafka."""
import asyncio

from aiokafka import AIOKafkaConsumer, AIOKafkaProducer
from aiokafka.admin import AIOKafkaAdminClient, NewTopic

from orders import lines, obey, show


async def read(consumer, count):
    for _ in range(int(count)):
        message = await consumer.getone()
        show(message.partition, message.offset, message.key, message.value)


class Program:
    def __init__(self, bootstrap):
        self.settings = {"bootstrap_servers": bootstrap}

    def produce(self, topic):
        async def run():
            async with AIOKafkaProducer(**self.settings, enable_idempotence=True, acks="all") as producer:
                unread = lines()
                sent = []
                while line := await asyncio.to_thread(next, unread, None):
                    key, value = line
                    sent.append(await producer.send(topic, key=key, value=value))
                await asyncio.gather(*sent)

        asyncio.run(run())

    def fetch(self, topic, count):
        async def run():
            async with AIOKafkaConsumer(topic, **self.settings, auto_offset_reset="earliest") as consumer:
                await read(consumer, count)

        asyncio.run(run())

    def group(self, topic, group, count):
        async def run():
            settings = {**self.settings, "group_id": group, "auto_offset_reset": "earliest", "enable_auto_commit": False}
            async with AIOKafkaConsumer(topic, **settings) as consumer:
                await read(consumer, count)
                await consumer.commit()

        asyncio.run(run())

    def administer(self, work):
        async def run():
            admin = AIOKafkaAdminClient(**self.settings)
            await admin.start()
            try:
                return await work(admin)
            finally:
                await admin.close()

        return asyncio.run(run())

    def create(self, topic, partitions):
        self.administer(lambda admin: admin.create_topics([NewTopic(topic, int(partitions), 1)]))

    def topics(self):
        for topic in self.administer(lambda admin: admin.describe_topics()):
            print(topic["topic"], len(topic["partitions"]), sep="\t")

    def delete(self, topic):
        self.administer(lambda admin: admin.delete_topics([topic]))


obey(Program)
