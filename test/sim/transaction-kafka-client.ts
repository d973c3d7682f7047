/**
 * A transactional producer that runs transfers over the Kafka protocol, in its classic form or as V2. Like the Java client, it retries a
 * request on a new connection after a timeout, and initializes the producer again after an error. It also aborts and abandons transactions.
 */
import type net from 'node:net'
import { shardOfId } from '../../broker/transactions/transactional-ids.ts'
import { KAFKA_CODE } from '../../broker/transport/kafka/errors.ts'
import { INIT_PRODUCER_ID, PRODUCE } from '../../broker/transport/kafka/schemas/data.ts'
import { ADD_PARTITIONS_TO_TXN, END_TXN } from '../../broker/transport/kafka/schemas/transactions.ts'
import { BatchBuilder } from '../../protocol/records/batch-builder.ts'
import { ERRORS } from '../../protocol/errors.ts'
import { TRANSACTION_STATE_TOPIC } from '../../protocol/naming/internal-topics.ts'
import { partitionForKey } from '../../protocol/records/partitioner.ts'
import { sleep } from '../../protocol/retry.ts'
import { between, type Chance } from '../support/random.ts'
import { RawClient } from '../support/raw-kafka-client.ts'
import { SIM_CONFIG, type SimCluster } from './cluster.ts'
import { addressOf, kafkaAddressOf } from './node.ts'
import type { SimProcess } from './process.ts'
import { dialSocket } from './socket.ts'
import { TRANSFER_PARTITIONS, type TransferRecord, type Transfers } from './transaction-transfers.ts'

const REQUEST_MS = 1500
const TRANSACTION_MS = 3000
const BACKOFF_MS = 100

const RETRIABLE: ReadonlySet<number> = new Set(
  (
    [
      'CONCURRENT_TRANSACTIONS',
      'COORDINATOR_LOAD_IN_PROGRESS',
      'COORDINATOR_NOT_AVAILABLE',
      'NOT_COORDINATOR',
      'NOT_ENOUGH_REPLICAS',
      'NOT_ENOUGH_REPLICAS_AFTER_APPEND',
    ] as const
  ).map((code): number => ERRORS[code].number),
).union(
  new Set([
    KAFKA_CODE.unknownTopicOrPartition,
    KAFKA_CODE.leaderNotAvailable,
    KAFKA_CODE.notLeaderOrFollower,
    KAFKA_CODE.requestTimedOut,
    KAFKA_CODE.storageError,
  ]),
)

/** The errors after the coordinator has aborted a transaction. Any other non-retriable error is a bug. */
const FENCED: ReadonlySet<number> = new Set([ERRORS.PRODUCER_FENCED.number, ERRORS.INVALID_PRODUCER_EPOCH.number])

interface Identity {
  readonly producerId: number
  readonly producerEpoch: number
}

export class KafkaTransferClient {
  /** Whether the client has stopped, and has no request in progress. */
  isDone = false
  readonly #cluster: SimCluster
  readonly #transfers: Transfers
  readonly #chance: Chance
  readonly #process: SimProcess
  readonly #isV2: boolean
  readonly #connections = new Map<number, RawClient>()
  /** The cached leader of each partition. */
  readonly #leaders = new Map<string, number>()
  /** The next sequence number of each partition in the current epoch. */
  readonly #sequences = new Map<string, number>()
  #isStopped = false

  constructor(cluster: SimCluster, transfers: Transfers, chance: Chance, protocol: 'classic' | 'v2') {
    this.#cluster = cluster
    this.#transfers = transfers
    this.#chance = chance
    this.#process = cluster.openProcess(protocol)
    this.#isV2 = protocol === 'v2'
  }

  async run(pauseMs: number): Promise<void> {
    let identity: Identity | undefined
    while (!this.#isStopped) {
      identity ??= await this.#init()
      if (identity !== undefined) identity = await this.#transfer(identity)
      await sleep(between(this.#chance, 0, 2 * pauseMs), this.#process.timers)
    }
    this.isDone = true
  }

  stop(): void {
    this.#isStopped = true
  }

  #init(): Promise<Identity | undefined> {
    this.#sequences.clear()
    const request = { transactionalId: this.#process.host, transactionTimeoutMs: TRANSACTION_MS * this.#cluster.pace }
    return this.#toCoordinator((client) => client.ask(INIT_PRODUCER_ID, 4, request))
  }

  /** Runs one transfer. Returns the identity for the next one, or undefined if the producer must be initialized again. */
  async #transfer({ producerId, producerEpoch }: Identity): Promise<Identity | undefined> {
    const producer = { transactionalId: this.#process.host, producerId, producerEpoch }
    const transfer = this.#transfers.begin(this.#process.host, this.#chance)
    for (const record of transfer.records) if (!(await this.#write(producer, record))) return undefined
    const luck = this.#chance()
    if (luck < 0.05) return undefined
    if (luck < 0.06) await sleep(between(this.#chance, 0.9, 1.2) * TRANSACTION_MS * this.#cluster.pace, this.#process.timers)
    const committed = luck < 0.8
    if (committed) transfer.status = 'requested'
    const ended = await this.#toCoordinator((client) => client.ask(END_TXN, this.#isV2 ? 5 : 3, { ...producer, committed }))
    // A classic error does not identify its transaction, and so leaves the outcome unknown.
    if (ended !== undefined || this.#isV2) this.#transfers.told(transfer, committed && ended !== undefined ? 'confirmed' : 'failed')
    if (this.#isV2) this.#sequences.clear()
    return this.#isV2 ? ended : ended && producer
  }

  /** Returns false if the producer is fenced. */
  async #write(producer: Identity & { readonly transactionalId: string }, { topic: name, key, value }: TransferRecord): Promise<boolean> {
    const index = partitionForKey('murmur2', Buffer.from(key), TRANSFER_PARTITIONS[name] as number)
    const add = async (client: RawClient): Promise<{ errorCode: number } | undefined> =>
      (await client.ask(ADD_PARTITIONS_TO_TXN, 3, { ...producer, topics: [{ name, partitions: [index] }] })).results[0]?.partitions[0]
    if (!this.#isV2 && (await this.#toCoordinator(add)) === undefined) return false
    const baseSequence = this.#sequences.get(`${name}-${index}`) ?? 0
    this.#sequences.set(`${name}-${index}`, baseSequence + 1)
    const builder = new BatchBuilder()
    builder.append(Buffer.from(key), Buffer.from(value), this.#process.clock.now())
    const batch = builder.buildSync('none', { id: producer.producerId, epoch: producer.producerEpoch, baseSequence, isTransactional: true })
    const topicData = [{ name, partitionData: [{ index, records: [batch] }] }]
    const request = { transactionalId: producer.transactionalId, acks: -1, timeoutMs: 2 * REQUEST_MS, topicData }
    const produce = async (client: RawClient): Promise<{ errorCode: number } | undefined> =>
      (await client.ask(PRODUCE, this.#isV2 ? 12 : 11, request)).responses[0]?.partitionResponses[0]
    return (await this.#toLeader(name, index, produce)) !== undefined
  }

  #toCoordinator<Response extends { errorCode: number }>(
    send: (client: RawClient) => Promise<Response | undefined>,
  ): Promise<Response | undefined> {
    return this.#toLeader(TRANSACTION_STATE_TOPIC, shardOfId(this.#process.host, SIM_CONFIG.transactions.statePartitions), send)
  }

  /** Sends a request to a partition's leader until it succeeds. Returns undefined if the producer is fenced. */
  async #toLeader<Response extends { errorCode: number }>(
    topic: string,
    partition: number,
    send: (client: RawClient) => Promise<Response | undefined>,
  ): Promise<Response | undefined> {
    const { timers, host } = this.#process
    const place = `${topic}-${partition}`
    for (;;) {
      const leader = this.#leaders.get(place) ?? this.#cluster.leaderOf(topic, partition)?.nodeId
      if (leader !== undefined) this.#leaders.set(place, leader)
      const client = leader === undefined ? undefined : this.#connect(leader)
      const timer = timers.after(REQUEST_MS, () => client?.socket.destroy())
      const response = client && (await send(client).catch(() => undefined))
      timer.cancel()
      if (response?.errorCode === KAFKA_CODE.none) return response
      if (response !== undefined && !RETRIABLE.has(response.errorCode)) {
        const what = `a request of ${host} to the leader of ${place} has failed with Kafka's error ${response.errorCode}`
        this.#cluster.trace.say(host, what)
        if (!FENCED.has(response.errorCode)) this.#cluster.oracles.broke(what)
        return undefined
      }
      this.#leaders.delete(place)
      await sleep(BACKOFF_MS, timers)
    }
  }

  #connect(nodeId: number): RawClient | undefined {
    const present = this.#connections.get(nodeId)
    if (present !== undefined) return present
    const socket = dialSocket(this.#cluster.network, this.#process, kafkaAddressOf(addressOf(nodeId)))
    if (socket === undefined) return undefined
    const client = new RawClient(socket as unknown as net.Socket)
    this.#connections.set(nodeId, client)
    socket.on('close', () => this.#connections.delete(nodeId))
    return client
  }
}
