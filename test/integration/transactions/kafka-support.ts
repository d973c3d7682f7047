/** A transactional Kafka producer made of raw requests, so that a test controls each request and its version. */
import { expect, onTestFinished, vi } from 'vitest'
import type { Draft, Message, Schema } from '../../../broker/transport/kafka/schema.ts'
import { INIT_PRODUCER_ID, PRODUCE } from '../../../broker/transport/kafka/schemas/data.ts'
import { OFFSET_FETCH } from '../../../broker/transport/kafka/schemas/groups.ts'
import { FIND_COORDINATOR } from '../../../broker/transport/kafka/schemas/metadata.ts'
import {
  ADD_OFFSETS_TO_TXN,
  ADD_PARTITIONS_TO_TXN,
  END_TXN,
  TXN_OFFSET_COMMIT,
} from '../../../broker/transport/kafka/schemas/transactions.ts'
import { BatchBuilder } from '../../../protocol/records/batch-builder.ts'
import { RawClient } from '../../support/raw-kafka-client.ts'
import { kafkaClient } from '../auth/raw-clients.ts'
import type { TestNode } from '../cluster-support.ts'
import type { Deployment, User } from '../topologies.ts'

export const CODE = {
  none: 0,
  unknownTopic: 3,
  notLeader: 6,
  loading: 14,
  coordinatorNotAvailable: 15,
  notCoordinator: 16,
  notEnoughReplicas: 19,
  invalidAcks: 21,
  illegalGeneration: 22,
  unknownMember: 25,
  topicDenied: 29,
  groupDenied: 30,
  unsupportedVersion: 35,
  invalidRequest: 42,
  invalidEpoch: 47,
  invalidState: 48,
  invalidMapping: 49,
  invalidTimeout: 50,
  concurrent: 51,
  idDenied: 53,
  notAttempted: 55,
  unknownProducer: 59,
  unstable: 88,
  fenced: 90,
  idNotFound: 105,
  abortable: 120,
  invalidPattern: 128,
} as const

export const KEY_TYPE = { group: 0, transaction: 1 } as const

const RETRIED: readonly number[] = [5, CODE.notLeader, CODE.loading, 15, CODE.notCoordinator, CODE.notEnoughReplicas, CODE.concurrent]

/** Repeats a request for as long as a Kafka client would. Returns its last error code. */
export function untilFinal(request: () => Promise<number | undefined>): Promise<number | undefined> {
  const attempt = async (): Promise<number | undefined> => {
    const code = await request()
    expect(RETRIED).not.toContain(code)
    return code
  }
  return vi.waitFor(attempt, { interval: 20, timeout: 50_000 })
}

/** Lets the default user use every transactional id. */
export async function allowTransactions(cluster: Deployment): Promise<void> {
  if (cluster.user !== undefined) await cluster.admin.admin.rules.add([{ user: cluster.user.name, operation: 'all', transactionalId: '*' }])
  await cluster.untilInSync()
}

export interface ProducerOptions {
  /** Selects the request versions: those of protocol V2, or the last ones of the classic protocol. */
  readonly isV2?: boolean
  readonly timeoutMs?: number
  readonly user?: User | undefined
}

/** Every method resolves with the error code of its response, after retrying temporary errors. */
export class RawProducer {
  readonly id: string
  producerId = -1
  epoch = -1
  readonly #cluster: Deployment
  readonly #options: ProducerOptions
  readonly #clients = new Map<TestNode, RawClient>()
  readonly #sequences = new Map<string, number>()

  constructor(cluster: Deployment, id: string, options: ProducerOptions = {}) {
    this.id = id
    this.#cluster = cluster
    this.#options = options
  }

  static async start(cluster: Deployment, id: string, options: ProducerOptions = {}): Promise<RawProducer> {
    const producer = new RawProducer(cluster, id, options)
    expect(await producer.init()).toBe(CODE.none)
    return producer
  }

  /** The fields that identify the producer in a request. */
  get fields(): { transactionalId: string; producerId: number; producerEpoch: number } {
    return { transactionalId: this.id, producerId: this.producerId, producerEpoch: this.epoch }
  }

  /** A producer with the same id and epoch and its own connections, such as a second process that resumes the transaction. */
  copy(options: ProducerOptions = this.#options): RawProducer {
    return Object.assign(new RawProducer(this.#cluster, this.id, options), { producerId: this.producerId, epoch: this.epoch })
  }

  async connection(node: TestNode): Promise<RawClient> {
    const known = this.#clients.get(node)
    if (known?.socket.destroyed === false) return known
    const user = this.#options.user ?? this.#cluster.user
    const client = user === undefined ? await RawClient.connect(node.port) : await kafkaClient(node, user)
    onTestFinished(() => client[Symbol.dispose]())
    this.#clients.set(node, client)
    return client
  }

  /** Sends FindCoordinator once. */
  async find(key = this.id, keyType: number = KEY_TYPE.transaction) {
    const client = await this.connection(this.#cluster.nodes.find(({ running }) => running !== undefined) as TestNode)
    return (await client.ask(FIND_COORDINATOR, 4, { keyType, coordinatorKeys: [key] })).coordinators[0]
  }

  async coordinator(key = this.id, keyType: number = KEY_TYPE.transaction): Promise<TestNode> {
    let nodeId: number | undefined
    const lookUp = async (): Promise<number | undefined> => {
      const found = await this.find(key, keyType)
      nodeId = found?.nodeId
      return found?.errorCode
    }
    expect(await untilFinal(lookUp)).toBe(CODE.none)
    return this.#cluster.nodes.find((node) => node.nodeId === nodeId) as TestNode
  }

  /** Sends one request to the transaction coordinator. */
  async ask<const S extends Schema>(schema: S, version: number, message: Draft<S['request']>): Promise<Message<S['response']>> {
    return (await this.connection(await this.coordinator())).ask(schema, version, message)
  }

  /** Initializes the producer. From the second call on, the request includes the producer's id and epoch. */
  init(version = 5): Promise<number | undefined> {
    return untilFinal(async () => {
      const transactionTimeoutMs = this.#options.timeoutMs ?? 600_000
      return this.#adopt(await this.ask(INIT_PRODUCER_ID, version, { ...this.fields, transactionTimeoutMs }))
    })
  }

  addPartition(topic: string, { partition = 0, version = 3 } = {}): Promise<number | undefined> {
    const request = { ...this.fields, topics: [{ name: topic, partitions: [partition] }] }
    return untilFinal(async () => (await this.ask(ADD_PARTITIONS_TO_TXN, version, request)).results[0]?.partitions[0]?.errorCode)
  }

  addGroup(groupId: string, version = 4): Promise<number | undefined> {
    return untilFinal(async () => (await this.ask(ADD_OFFSETS_TO_TXN, version, { ...this.fields, groupId })).errorCode)
  }

  /** Builds a Produce request with one transactional record. */
  produceRequest(topic: string, value: string, baseSequence: number, partition = 0): Draft<typeof PRODUCE.request> {
    const builder = new BatchBuilder()
    builder.append(null, Buffer.from(value), Date.now())
    const batch = builder.buildSync('none', { id: this.producerId, epoch: this.epoch, baseSequence, isTransactional: true })
    const topicData = [{ name: topic, partitionData: [{ index: partition, records: [Buffer.from(batch)] }] }]
    return { transactionalId: this.id, acks: -1, timeoutMs: 60_000, topicData }
  }

  async produce(topic: string, value: string, { partition = 0, version = this.#options.isV2 ? 12 : 11 } = {}): Promise<number | undefined> {
    const key = `${this.epoch} ${partition} ${topic}`
    const sequence = this.#sequences.get(key) ?? 0
    const request = this.produceRequest(topic, value, sequence, partition)
    const code = await untilFinal(async () => {
      const client = await this.connection(await this.#cluster.leaderOf(topic, partition))
      return (await client.ask(PRODUCE, version, request)).responses[0]?.partitionResponses[0]?.errorCode
    })
    if (code === CODE.none) this.#sequences.set(key, sequence + 1)
    return code
  }

  /** Sends TxnOffsetCommit for partition 0. */
  commitOffset(
    groupId: string,
    topic: string,
    committedOffset: number,
    { version = this.#options.isV2 ? 5 : 4, memberId = '', generationId = -1 } = {},
  ): Promise<number | undefined> {
    const topics = [{ name: topic, partitions: [{ partitionIndex: 0, committedOffset }] }]
    return untilFinal(async () => {
      const client = await this.connection(await this.coordinator(groupId, KEY_TYPE.group))
      const response = await client.ask(TXN_OFFSET_COMMIT, version, { ...this.fields, groupId, memberId, generationId, topics })
      return response.topics[0]?.partitions[0]?.errorCode
    })
  }

  /** Sends OffsetFetch for partition 0. */
  async fetchOffset(groupId: string, topic: string, requireStable = true): Promise<{ errorCode: number; committedOffset: number }> {
    const request = { groupId, topics: [{ name: topic, partitionIndexes: [0] }], requireStable }
    return vi.waitFor(async () => {
      const client = await this.connection(await this.coordinator(groupId, KEY_TYPE.group))
      const [fetched] = (await client.ask(OFFSET_FETCH, 7, request)).topics[0]?.partitions ?? []
      if (fetched === undefined) throw new Error(`the coordinator of ${groupId} is not ready`)
      return { errorCode: fetched.errorCode, committedOffset: fetched.committedOffset }
    }, 50_000)
  }

  /** Adds the partition if the protocol requires that, and writes a record. Both must succeed. */
  async write(topic: string, value: string, partition = 0): Promise<void> {
    if (!this.#options.isV2) expect(await this.addPartition(topic, { partition })).toBe(CODE.none)
    expect(await this.produce(topic, value, { partition })).toBe(CODE.none)
  }

  /** Like `write`, for an offset. */
  async stage(group: string, topic: string, offset: number): Promise<void> {
    if (!this.#options.isV2) expect(await this.addGroup(group)).toBe(CODE.none)
    expect(await this.commitOffset(group, topic, offset)).toBe(CODE.none)
  }

  end(outcome: 'commit' | 'abort', version = this.#options.isV2 ? 5 : 4): Promise<number | undefined> {
    return untilFinal(async () => this.#adopt(await this.ask(END_TXN, version, { ...this.fields, committed: outcome === 'commit' })))
  }

  #adopt({ errorCode, producerId, producerEpoch }: { errorCode: number; producerId: number; producerEpoch: number }): number {
    if (errorCode === CODE.none && producerId >= 0) [this.producerId, this.epoch] = [producerId, producerEpoch]
    return errorCode
  }
}
