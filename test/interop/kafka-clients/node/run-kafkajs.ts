/** Test program for kafkajs. It can consume only in a group, so `fetch` uses a unique group id. */
import { randomUUID } from 'node:crypto'
import kafkajs from 'kafkajs'
import { type Line, obey, portions, SETTINGS, show } from './orders.ts'

const { Kafka, logLevel, Partitioners } = kafkajs

const OFFER_TIMEOUT_MS = 6000

await obey((brokers) => {
  const kafka = new Kafka({ ...SETTINGS, brokers, logLevel: logLevel.ERROR, retry: { retries: 50, maxRetryTime: 1000 } })

  async function read(topic: string, groupId: string, count: number): Promise<void> {
    const consumer = kafka.consumer({ groupId })
    await consumer.connect()
    await consumer.subscribe({ topic, fromBeginning: true })
    const next = new Map<number, string>()
    const finished = Promise.withResolvers<void>()
    let left = count
    await consumer.run({
      autoCommit: false,
      async eachMessage({ partition, message: { offset, key, value } }) {
        if (left === 0) return
        show(partition, offset, key, value)
        next.set(partition, String(BigInt(offset) + 1n))
        if (--left === 0) finished.resolve()
      },
    })
    await finished.promise
    // kafkajs looks up a new coordinator only when the consumer restarts. Until then a commit fails, or resolves without any effect.
    const offsets = [...next].map(([partition, offset]) => ({ topic, partition, offset }))
    const commit = { isDone: false }
    consumer.on(consumer.events.COMMIT_OFFSETS, () => (commit.isDone = true))
    for (;;) {
      await consumer.commitOffsets(offsets).catch((error: unknown) => console.error(String(error)))
      if (commit.isDone) break
      await new Promise((resolve) => consumer.on(consumer.events.HEARTBEAT, resolve))
    }
    await consumer.disconnect()
  }

  async function copy(id: string, input: string, output: string): Promise<void> {
    const producer = kafka.producer({ transactionalId: id, maxInFlightRequests: 1, createPartitioner: Partitioners.DefaultPartitioner })
    await producer.connect()
    // The first transaction initializes the producer.
    await (await producer.transaction()).abort()
    show('ready')
    const copyRecords = async (partition: number, messages: readonly kafkajs.KafkaMessage[]): Promise<void> => {
      const aborted = await producer.transaction()
      await aborted.send({ topic: output, messages: [{ key: 'aborted', value: 'aborted' }] })
      await aborted.abort()
      const transaction = await producer.transaction()
      await transaction.send({ topic: output, messages: messages.map(({ key, value }) => ({ key, value, partition })) })
      const partitions = [{ partition, offset: String(Number(messages.at(-1)?.offset) + 1) }]
      await transaction.sendOffsets({ consumerGroupId: id, topics: [{ topic: input, partitions }] })
      show('written')
      await transaction.commit()
    }
    const consumer = kafka.consumer({ groupId: id, sessionTimeout: 6000, heartbeatInterval: 500, maxWaitTimeInMs: 200 })
    await consumer.subscribe({ topic: input, fromBeginning: true })
    await consumer.run({
      autoCommit: false,
      // Exit on an error, because the consumer would otherwise retry the batch with a producer in an unknown state.
      eachBatch: ({ batch }) =>
        copyRecords(batch.partition, batch.messages).catch((error: unknown) => {
          console.error(String(error))
          process.exit(1)
        }),
    })
  }

  async function administer(work: (admin: kafkajs.Admin) => Promise<unknown>): Promise<void> {
    const admin = kafka.admin()
    await admin.connect()
    await work(admin)
    await admin.disconnect()
  }

  return {
    async produce(topic) {
      const producer = kafka.producer({ idempotent: true, createPartitioner: Partitioners.DefaultPartitioner })
      await producer.connect()
      // Send to one partition per call, to avoid a kafkajs bug. When it retries after a failover, it skips nodes that already responded to
      // the same call, even for partitions that they now lead, and still reports success.
      for await (const lines of portions()) for (const line of lines) await producer.send({ topic, messages: [line] })
      await producer.disconnect()
    },
    async offer(mode, topic) {
      const impatient = new Kafka({ ...SETTINGS, brokers, logLevel: logLevel.NOTHING, requestTimeout: OFFER_TIMEOUT_MS })
      const producer = impatient.producer({ idempotent: mode === 'idempotent', createPartitioner: Partitioners.DefaultPartitioner })
      await producer.connect()
      const send = async (messages: Line[]): Promise<void> => {
        try {
          await producer.send({ topic, messages, timeout: OFFER_TIMEOUT_MS })
          for (const { key, value } of messages) show(key, value)
        } catch (error) {
          if ((error as kafkajs.KafkaJSProtocolError).type !== 'POLICY_VIOLATION') throw error
        }
      }
      const sends: Promise<void>[] = []
      for await (const lines of portions()) sends.push(send(lines))
      await Promise.all(sends)
      await producer.disconnect()
    },
    fetch: (topic, count) => read(topic, randomUUID(), Number(count)),
    group: (topic, group, count) => read(topic, group, Number(count)),
    copy,
    create: (topic, partitions) => administer((admin) => admin.createTopics({ topics: [{ topic, numPartitions: Number(partitions) }] })),
    delete: (topic) => administer((admin) => admin.deleteTopics({ topics: [topic] })),
    topics: () =>
      administer(async (admin) => {
        const { topics } = await admin.fetchTopicMetadata()
        for (const { name, partitions } of topics) show(name, partitions.length)
      }),
  }
})
