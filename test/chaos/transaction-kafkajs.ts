/** The transactional writer and the read-committed reader that use kafkajs. */
import kafkajs from 'kafkajs'
import { type Life, sleep } from './client-process.ts'
import type { Seen } from './history.ts'
import { codeOf } from './kafka-errors.ts'
import { REACH } from './kafkajs-clients.ts'
import { ACCOUNTS_TOPIC, historyPartitionOf, TRANSACTION_TOPICS } from './topics.ts'
import { ABORTED, runTransfers } from './transfers.ts'

const { Kafka, logLevel, Partitioners } = kafkajs

const TRANSACTION_TIMEOUT_MS = 8000
const RESTART_MS = 500
/** A small limit, so that fetches start and end inside transactions. */
const FETCH_PARTITION_BYTES = 4096

function kafkaOf({ settings: { addresses, name } }: Life): kafkajs.Kafka {
  return new Kafka({ ...REACH, brokers: [...addresses], clientId: name, logLevel: logLevel.NOTHING })
}

/**
 * kafkajs keeps its epoch after an error, so a delayed request could join the next transaction. The writer therefore replaces its producer
 * after every failure. The new producer has the same transactional id, which fences the old one and aborts its transaction.
 */
export async function transferWithKafkajs(life: Life): Promise<void> {
  let producer: kafkajs.Producer | undefined
  const discardProducer = (): void => {
    producer?.disconnect().catch(() => {})
    producer = undefined
  }
  const options = {
    transactionalId: life.settings.name,
    transactionTimeout: TRANSACTION_TIMEOUT_MS,
    idempotent: true,
    maxInFlightRequests: 1,
    createPartitioner: Partitioners.DefaultPartitioner,
  }
  await runTransfers(life, 1, async ({ records, plan, holdMs }) => {
    let isCommitRequested = false
    try {
      if (producer === undefined) await (producer = kafkaOf(life).producer(options)).connect()
      const transaction = await producer.transaction()
      // kafkajs can lose records if it retries a send to several partitions.
      for (const record of records) await transaction.send({ topic: ACCOUNTS_TOPIC, messages: [record] })
      await sleep(holdMs)
      isCommitRequested = plan === 'commit'
      if (plan === 'throw') discardProducer()
      else await (plan === 'commit' ? transaction.commit() : transaction.abort())
      return plan === 'commit' ? undefined : ABORTED
    } catch (caught) {
      discardProducer()
      return { type: isCommitRequested ? 'info' : 'fail', error: codeOf(caught), why: String(caught) }
    }
  })
  discardProducer()
}

export async function readWithKafkajs(life: Life): Promise<void> {
  while (!life.stop.aborted) {
    try {
      await consume(life)
    } catch (caught) {
      life.history.write({ op: 'break', error: codeOf(caught) })
      await sleep(RESTART_MS, life.stop)
    }
  }
}

/** Consumes all transaction topics until the process is stopped. Rejects if kafkajs exhausts its retries. */
async function consume(life: Life): Promise<void> {
  const { settings, history, stop } = life
  const ended = Promise.withResolvers<Error | undefined>()
  const onStop = (): void => ended.resolve(undefined)
  const consumer = kafkaOf(life).consumer({
    groupId: settings.name,
    readUncommitted: false,
    rackId: settings.rack ?? '',
    maxBytesPerPartition: FETCH_PARTITION_BYTES,
    sessionTimeout: 3000,
    heartbeatInterval: 500,
    rebalanceTimeout: 5000,
    maxWaitTimeInMs: 200,
  })
  consumer.on('consumer.crash', ({ payload }) => {
    if (!payload.restart) ended.resolve(payload.error)
  })
  stop.addEventListener('abort', onStop)
  try {
    await consumer.connect()
    await consumer.subscribe({ topics: [...TRANSACTION_TOPICS], fromBeginning: true })
    await consumer.run({
      autoCommitInterval: 1000,
      eachBatch: async ({ batch: { topic, partition, messages } }) => {
        const records = messages.map(({ offset, value }): Seen => [Number(offset), String(value)])
        if (records.length > 0) history.write({ op: 'poll', partition: historyPartitionOf(topic, partition), records })
      },
    })
    const error = await ended.promise
    if (error !== undefined) throw error
  } finally {
    stop.removeEventListener('abort', onStop)
    await consumer.disconnect()
  }
}
