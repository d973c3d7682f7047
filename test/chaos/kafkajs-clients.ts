/** Producers and consumer group members for the chaos test, implemented with kafkajs. */
import kafkajs from 'kafkajs'
import type { ClientSettings, Life } from './client-process.ts'
import { sleep } from './client-process.ts'
import type { KafkaClients } from './kafka-client.ts'
import { codeOf } from './kafka-errors.ts'
import './kafkajs-patches.ts'

const { Kafka, logLevel, Partitioners } = kafkajs

export const REACH = { connectionTimeout: 3000, requestTimeout: 5000, retry: { retries: 8, initialRetryTime: 100, maxRetryTime: 1000 } }
const COMMIT_TRIES = 5
const COMMIT_AGAIN_MS = 300
/** Errors which mean that a commit was definitely rejected because of a rebalance. kafkajs detects the rebalance at its next heartbeat. */
const NOT_COMMITTED = ['REBALANCE_IN_PROGRESS', 'ILLEGAL_GENERATION', 'UNKNOWN_MEMBER_ID']

export const KAFKAJS: KafkaClients = {
  async openProducer({ addresses, name, topic }, isIdempotent) {
    const kafka = new Kafka({ ...REACH, brokers: [...addresses], clientId: name, logLevel: logLevel.NOTHING })
    const producer = kafka.producer({ idempotent: isIdempotent, createPartitioner: Partitioners.DefaultPartitioner })
    await producer.connect()
    return {
      async send(partition, records) {
        const [result] = await producer.send({ topic, messages: records.map((record) => ({ ...record, partition })) })
        return Number(result?.baseOffset)
      },
      close: () => producer.disconnect(),
    }
  },

  async join(life) {
    const { settings, stop } = life
    const broken = Promise.withResolvers<void>()
    const member = new Member(life)
    const consumer = member.kafka.consumer({
      rackId: settings.rack ?? '',
      groupId: settings.group,
      sessionTimeout: 3000,
      heartbeatInterval: 500,
      rebalanceTimeout: 5000,
      maxWaitTimeInMs: 200,
    })
    consumer.on('consumer.crash', ({ payload }) => {
      if (!payload.restart) broken.reject(payload.error)
    })
    stop.addEventListener('abort', () => broken.resolve(), { once: true })
    try {
      await consumer.connect()
      await consumer.subscribe({ topic: settings.topic, fromBeginning: true })
      await consumer.run({ autoCommit: false, eachBatch: (payload) => member.take(payload) })
      await broken.promise
    } finally {
      await consumer.disconnect()
    }
  },
}

class Member {
  readonly #life: Life
  readonly kafka: kafkajs.Kafka
  #generation = -1
  #assigned: readonly number[] = []
  /** Partitions that have delivered records in this generation. */
  readonly #taken = new Set<number>()

  constructor(life: Life) {
    const { addresses, name }: ClientSettings = life.settings
    this.#life = life
    // kafkajs exposes the generation and its assignment together only in its debug log.
    this.kafka = new Kafka({
      ...REACH,
      brokers: [...addresses],
      clientId: name,
      logLevel: logLevel.DEBUG,
      logCreator: () => (entry) => {
        if (entry.log.message !== 'Received assignment') return
        const assignment = entry.log['memberAssignment'] as Readonly<Record<string, readonly number[]>>
        this.#joined(entry.log['generationId'] as number, assignment[life.settings.topic] ?? [])
      },
    })
  }

  #joined(generation: number, assigned: readonly number[]): void {
    this.#generation = generation
    this.#assigned = assigned
    this.#taken.clear()
    this.#life.history.write({ op: 'join', epoch: generation })
  }

  /** Records a batch in the history and commits its offset. */
  async take({ batch: { partition, messages }, commitOffsetsIfNecessary }: kafkajs.EachBatchPayload): Promise<void> {
    const { history, nextId, settings, stop } = this.#life
    // After an outage, kafkajs can rejoin while batches of the previous assignment are still queued, and then delivers them.
    if (!this.#assigned.includes(partition)) return
    const epoch = this.#generation
    const records = messages.map(({ offset, value }) => [Number(offset), String(value)] as const)
    const [first, last] = [records[0]?.[0] ?? -1, records.at(-1)?.[0] ?? -1]
    if (!this.#taken.has(partition)) history.write({ op: 'take', at: [partition, first], epoch })
    this.#taken.add(partition)
    history.write({ op: 'poll', partition, epoch, records })
    const offsets = { topics: [{ topic: settings.topic, partitions: [{ partition, offset: `${last + 1}` }] }] }
    for (let tries = 1; tries <= COMMIT_TRIES; tries++) {
      const id = nextId()
      // If the consumer has rejoined since the last attempt, kafkajs sends this one with the new generation.
      history.write({ op: 'commit', type: 'invoke', id, at: [partition, last + 1], epoch: this.#generation })
      try {
        await commitOffsetsIfNecessary(offsets)
        history.write({ op: 'commit', type: 'ok', id })
        return
      } catch (caught) {
        const error = codeOf(caught)
        const isCertain = NOT_COMMITTED.includes(error)
        history.write({ op: 'commit', type: isCertain ? 'fail' : 'info', id, error })
        if (isCertain) return
        await sleep(COMMIT_AGAIN_MS, stop)
      }
    }
  }
}
