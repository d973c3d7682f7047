/** Test program for @platformatic/kafka. Its stream can consume only in a group, so `fetch` uses a unique group id. */
import { randomUUID } from 'node:crypto'
import { Admin, Consumer, type Message, Producer, stringDeserializers, stringSerializers } from '@platformatic/kafka'
import { obey, portions, SETTINGS, show } from './orders.ts'

await obey((bootstrapBrokers) => {
  const settings = { ...SETTINGS, clientId: 'tidemark-test', bootstrapBrokers, retries: 100, retryDelay: 300 }

  async function read(topic: string, groupId: string, count: number): Promise<void> {
    const consumer = new Consumer({ ...settings, groupId, deserializers: stringDeserializers })
    const stream = await consumer.consume({ topics: [topic], mode: 'committed', fallbackMode: 'earliest', autocommit: false })
    const last = new Map<number, Message<string, string, string, string>>()
    let left = count
    for await (const message of stream) {
      show(message.partition, message.offset, message.key, message.value)
      last.set(message.partition, message)
      if (--left === 0) break
    }
    for (const message of last.values()) await message.commit()
    await consumer.close(true)
  }

  async function administer(work: (admin: Admin) => Promise<unknown>): Promise<void> {
    const admin = new Admin(settings)
    await work(admin)
    await admin.close()
  }

  return {
    async produce(topic) {
      const producer = new Producer({ ...settings, idempotent: true, acks: -1, compression: 'zstd', serializers: stringSerializers })
      for await (const lines of portions()) await producer.send({ messages: lines.map((line) => ({ topic, ...line })) })
      await producer.close()
    },
    fetch: (topic, count) => read(topic, randomUUID(), Number(count)),
    group: (topic, group, count) => read(topic, group, Number(count)),
    create: (topic, partitions) =>
      administer((admin) => admin.createTopics({ topics: [topic], partitions: Number(partitions), replicas: 1 })),
    delete: (topic) => administer((admin) => admin.deleteTopics({ topics: [topic] })),
    topics: () =>
      administer(async (admin) => {
        const { topics } = await admin.metadata({ topics: await admin.listTopics() })
        for (const [name, { partitionsCount }] of topics) show(name, partitionsCount)
      }),
  }
})
