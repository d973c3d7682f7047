/**
 * A simulated idempotent producer that uses the Kafka protocol like the Java client. Batches have per-partition sequence numbers, several
 * are in flight at a time, and unacknowledged batches are retried in order until they succeed.
 */
import type net from 'node:net'
import { KAFKA_CODE } from '../../broker/transport/kafka/errors.ts'
import { NO_ID } from '../../broker/transport/kafka/schema.ts'
import { INIT_PRODUCER_ID, PRODUCE } from '../../broker/transport/kafka/schemas/data.ts'
import { METADATA } from '../../broker/transport/kafka/schemas/metadata.ts'
import { BatchBuilder } from '../../protocol/records/batch-builder.ts'
import { ERRORS } from '../../protocol/errors.ts'
import { between, type Chance, pick } from '../support/random.ts'
import { RawClient } from '../support/raw-kafka-client.ts'
import type { SimCluster } from './cluster.ts'
import type { History, Sent } from './history.ts'
import { addressOf, kafkaAddressOf } from './node.ts'
import type { SimProcess } from './process.ts'
import { dialSocket } from './socket.ts'

const KEYS = ['a', 'b', 'c']
const IN_FLIGHT_MAX = 5
const REQUEST_MS = 3000
const AGAIN_MS = 200

const RETRIABLE: ReadonlySet<number> = new Set([
  KAFKA_CODE.unknownTopicOrPartition,
  KAFKA_CODE.leaderNotAvailable,
  KAFKA_CODE.notLeaderOrFollower,
  KAFKA_CODE.requestTimedOut,
  KAFKA_CODE.storageError,
  ERRORS.NOT_ENOUGH_REPLICAS.number,
  ERRORS.NOT_ENOUGH_REPLICAS_AFTER_APPEND.number,
])

interface Batch {
  readonly sends: readonly Sent[]
  readonly baseSequence: number
}

/** Send state of one partition. */
interface PartitionState {
  readonly topic: string
  /** The topic id. It is cached because it is also needed while all nodes are down. */
  readonly topicId: string
  readonly partition: number
  nextSequence: number
  /** Unacknowledged batches in sequence order. */
  batches: Batch[]
  /** Number of entries at the start of `batches` that have been sent. */
  sentCount: number
  openCount: number
  /**
   * Whether any batch of this partition has been acknowledged. Until then only one batch is in flight, because a node accepts any first
   * sequence number from an unknown producer. A later batch could otherwise overtake one that was sent to the previous leader.
   */
  isKnown: boolean
  /** Whether a request has failed. If so, nothing more is sent to the partition until all its in-flight requests have ended. */
  isBroken: boolean
}

export class SimKafkaProducer {
  readonly name: string
  readonly #cluster: SimCluster
  readonly #process: SimProcess
  readonly #history: History
  readonly #chance: Chance
  readonly #clients = new Map<number, RawClient>()
  readonly #lines = new Map<string, PartitionState>()
  /** Cached leader by `topic-partition`. */
  readonly #leaders = new Map<string, { readonly leaderId: number; readonly leaderEpoch: number }>()
  #producer: { readonly id: number; readonly epoch: number } | undefined
  #count = 0
  #isStopped = false

  constructor(cluster: SimCluster, history: History, name: string, chance: Chance) {
    this.name = name
    this.#cluster = cluster
    this.#process = cluster.openProcess(name)
    this.#history = history
    this.#chance = chance
  }

  /** Starts sending a few records at a time, at random intervals of `pauseMs` on average, until `stop` is called. */
  start(topics: readonly string[], pauseMs: number): void {
    for (const topic of topics) {
      const { topicId = '', partitions: { length } = [] } = this.#cluster.image.topics.get(topic) ?? {}
      for (let partition = 0; partition < length; partition++)
        this.#lines.set(placeOf({ topic, partition }), {
          ...{ topic, topicId, partition },
          ...{ nextSequence: 0, batches: [], sentCount: 0, openCount: 0, isKnown: false, isBroken: false },
        })
    }
    const again = (): void => {
      if (this.#isStopped) return
      this.#add(pick(this.#chance, [...this.#lines.values()]))
      this.#process.timers.after(between(this.#chance, 0, 2 * pauseMs), again)
    }
    void this.#begin().then(again)
  }

  stop(): void {
    this.#isStopped = true
  }

  /** Gets a producer id from any available node. */
  async #begin(): Promise<void> {
    while (this.#producer === undefined) {
      const answer = await this.#client(this.#anybody())
        ?.ask(INIT_PRODUCER_ID, 4, { transactionalId: null, transactionTimeoutMs: 0 })
        .catch(() => undefined)
      if (answer?.errorCode === KAFKA_CODE.none) this.#producer = { id: answer.producerId, epoch: answer.producerEpoch }
      else await this.#sleep(AGAIN_MS)
    }
  }

  #add(line: PartitionState): void {
    const key = pick(this.#chance, KEYS)
    const sends = Array.from({ length: 1 + Math.floor(this.#chance() * 3) }, () =>
      this.#history.sending(this.name, line.topic, key, `${this.name}.${this.#count++}`),
    )
    line.batches.push({ sends, baseSequence: line.nextSequence })
    line.nextSequence += sends.length
    this.#pump(line)
  }

  #pump(line: PartitionState): void {
    if (line.isBroken) return
    for (
      let next = line.batches[line.sentCount];
      next !== undefined && line.openCount < (line.isKnown ? IN_FLIGHT_MAX : 1);
      next = line.batches[line.sentCount]
    ) {
      const leader = this.#leaders.get(placeOf(line))?.leaderId
      const client = leader === undefined ? undefined : this.#client(leader)
      if (client === undefined) {
        line.isBroken = true
        if (line.openCount === 0) void this.#recover(line)
        return
      }
      line.sentCount++
      line.openCount++
      void this.#send(line, next, client)
    }
  }

  async #send(line: PartitionState, batch: Batch, client: RawClient): Promise<void> {
    const { topic, partition } = line
    const builder = new BatchBuilder()
    for (const { key, value } of batch.sends) builder.append(Buffer.from(key), Buffer.from(value), this.#process.clock.now())
    const records = builder.buildSync('none', { ...(this.#producer as { id: number; epoch: number }), baseSequence: batch.baseSequence })
    const topicData = [{ name: topic, partitionData: [{ index: partition, records: [records] }] }]
    const timer = this.#process.timers.after(REQUEST_MS, () => client.socket.destroy())
    const answer = await client.ask(PRODUCE, 11, { acks: -1, timeoutMs: REQUEST_MS / 2, topicData }).catch(() => undefined)
    timer.cancel()
    line.openCount--
    this.#checkOrder(client)
    const result = answer?.responses[0]?.partitionResponses[0]
    if (result?.errorCode === KAFKA_CODE.none) this.#acknowledged(line, batch, result.baseOffset)
    else {
      if (result !== undefined) this.#checkError(line, batch, result.errorCode)
      line.isBroken = true
    }
    if (!line.isBroken) this.#pump(line)
    else if (line.openCount === 0) await this.#recover(line)
  }

  #acknowledged(line: PartitionState, batch: Batch, baseOffset: number): void {
    line.isKnown = true
    line.batches.splice(line.batches.indexOf(batch), 1)
    line.sentCount--
    const committed = this.#cluster.oracles.committed(line.topicId, line.partition)
    if (baseOffset + batch.sends.length > committed)
      this.#cluster.oracles.broke(
        `${this.name} is told of ${placeOf(line)}@${baseOffset}, and only what is below ${committed} is committed`,
      )
    for (const [index, sent] of batch.sends.entries()) {
      this.#cluster.trace.say(this.name, `${sent.value} is at ${placeOf(line)}@${baseOffset + index}`)
      this.#cluster.oracles.attempt(() => this.#history.acknowledged(sent, line.partition, baseOffset + index))
    }
  }

  /** Checks that responses arrive in request order. */
  #checkOrder({ answered }: RawClient): void {
    const [before = 0, last = 0] = answered.slice(-2)
    if (answered.length > 1 && last < before) this.#cluster.oracles.broke(`${this.name} is answered ${last} after ${before}`)
  }

  #checkError(line: PartitionState, batch: Batch, code: number): void {
    // A sequence gap is expected after an earlier batch failed, but never for the oldest unacknowledged batch.
    if (RETRIABLE.has(code) || (code === ERRORS.OUT_OF_ORDER_SEQUENCE.number && line.batches[0] !== batch)) return
    this.#cluster.oracles.broke(`${batch.sends[0]?.value} of ${this.name} ended with Kafka's error ${code}`)
  }

  /** Called when no request is in flight. Refreshes the leaders and resends from the first unacknowledged batch. */
  async #recover(line: PartitionState): Promise<void> {
    await this.#sleep(AGAIN_MS)
    const answer = await this.#client(this.#anybody())
      ?.ask(METADATA, 12, {
        topics: [...new Set([...this.#lines.values()].map(({ topic }) => topic))].map((name) => ({ topicId: NO_ID, name })),
        allowAutoTopicCreation: false,
        includeTopicAuthorizedOperations: false,
      })
      .catch(() => undefined)
    for (const { name, partitions } of answer?.topics ?? [])
      for (const { partitionIndex, leaderId, leaderEpoch } of partitions) {
        const place = placeOf({ topic: name ?? '', partition: partitionIndex })
        // Like the Java client, ignore stale metadata. A deposed leader lacks the latest batches, and would report a sequence gap.
        if (leaderEpoch >= (this.#leaders.get(place)?.leaderEpoch ?? -1)) this.#leaders.set(place, { leaderId, leaderEpoch })
      }
    line.isBroken = false
    line.sentCount = 0
    this.#pump(line)
  }

  #anybody(): number {
    return pick(this.#chance, this.#cluster.nodes).nodeId
  }

  #client(nodeId: number): RawClient | undefined {
    const present = this.#clients.get(nodeId)
    if (present !== undefined) return present
    const socket = dialSocket(this.#cluster.network, this.#process, kafkaAddressOf(addressOf(nodeId)))
    if (socket === undefined) return undefined
    const client = new RawClient(socket as unknown as net.Socket)
    this.#clients.set(nodeId, client)
    socket.on('close', () => this.#clients.delete(nodeId))
    return client
  }

  #sleep(ms: number): Promise<void> {
    return new Promise((resolve) => void this.#process.timers.after(ms, resolve))
  }
}

function placeOf({ topic, partition }: { readonly topic: string; readonly partition: number }): string {
  return `${topic}-${partition}`
}
