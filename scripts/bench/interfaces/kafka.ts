/** The drivers of the Kafka protocol, with kafkajs. */
import kafkajs from 'kafkajs'
import { type Cell, countValues, type Interface, inLanes, repeat, times, transactionTopics } from './cell.ts'

function kafkaOf({ port }: Cell): kafkajs.Kafka {
  return new kafkajs.Kafka({ brokers: [`127.0.0.1:${port}`], logLevel: kafkajs.logLevel.NOTHING })
}

/** Repeats `step` with one producer per lane, because a producer has one request or transaction in flight. */
function produce(cell: Cell, isTransactional: boolean, step: (producer: kafkajs.Producer) => Promise<number>): Promise<void> {
  return inLanes(cell, async (lane) => {
    const producer = kafkaOf(cell).producer({ idempotent: true, ...(isTransactional && { transactionalId: `${cell.group}-${lane}` }) })
    await producer.connect()
    await repeat(cell, () => step(producer)).finally(() => producer.disconnect())
  })
}

/** kafkajs reads only in a group, so a plain read is a group that never commits. */
async function consume(cell: Cell, commits: 'never' | 'each' | 'last'): Promise<void> {
  const { topic, meter } = cell
  const consumer = kafkaOf(cell).consumer({ groupId: cell.group, maxWaitTimeInMs: 50 })
  const { promise, resolve, reject } = Promise.withResolvers<void>()
  consumer.on(consumer.events.CRASH, ({ payload }) => reject(payload.error))
  await consumer.subscribe({ topic, fromBeginning: true })
  await consumer.run({
    autoCommit: false,
    async eachBatch({ batch: { partition, messages } }) {
      for (const part of commits === 'each' ? messages.map((message) => [message]) : [messages]) {
        if (meter.isOver) break
        meter.add(countValues(cell, part, ({ value }) => value?.length))
        if (commits === 'each' || (commits === 'last' && meter.isOver))
          await consumer.commitOffsets([{ topic, partition, offset: String(meter.count) }])
      }
      if (meter.isOver) resolve()
    },
  })
  await promise.finally(() => consumer.disconnect())
}

export const kafka: Interface = {
  drivers: {
    write(cell) {
      const messages = times(cell.batchSize, () => ({ value: cell.value, partition: 0 }))
      return produce(cell, false, (producer) => producer.send({ topic: cell.topic, messages }).then(() => messages.length))
    },
    read: (cell) => consume(cell, 'never'),
    group: (cell) => consume(cell, cell.isBulk ? 'last' : 'each'),
    transaction(cell) {
      const messages = times(transactionTopics(cell).length / 2, () => ({ value: cell.value, partition: 0 }))
      return produce(cell, true, async (producer) => {
        const transaction = await producer.transaction()
        await transaction.sendBatch({ topicMessages: [cell.topic, cell.otherTopic].map((topic) => ({ topic, messages })) })
        await transaction.commit()
        return 2 * messages.length
      })
    },
  },
}
