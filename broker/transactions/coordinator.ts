/**
 * The transaction coordinator: serves the transactional producers in the partitions of `__transaction_state` that this node leads.
 *
 * Every method rejects with `NOT_COORDINATOR`, `COORDINATOR_NOT_AVAILABLE` or `COORDINATOR_LOAD_IN_PROGRESS` if this node cannot serve the
 * producer now. Permissions are checked in `operations/`.
 */
import { TidemarkError } from '../../protocol/errors.ts'
import type { EndTransactionResponse } from '../../protocol/gen/tidemark/v1/transactions.ts'
import { TRANSACTION_EPOCH_MAX } from '../../protocol/transactions/limits.ts'
import type { Timer } from '../../runtime/runtime.ts'
import { nextTurn } from '../../runtime/turns.ts'
import type { InternalTopic } from '../coordinator/internal-topic.ts'
import { everyOnceUsed } from '../coordinator/once-used.ts'
import type { Shard } from '../coordinator/shard.ts'
import { PartitionShardLog } from '../coordinator/shard-log.ts'
import { Shards } from '../coordinator/shards.ts'
import type { PartitionServices } from '../partitions/services.ts'
import * as decisions from './decisions.ts'
import { type LiveProducer, PRODUCER_BYTES, PRODUCERS } from './live-producer.ts'
import type { Inquiry, ProducerEpoch, Resolution } from './markers.ts'
import type { Participants } from './participants.ts'
import { checkProducerLimit, evictionFraction, type ProducerKind } from './producer-limit.ts'
import type { EndCause, ProducerRecord, TransactionalProducer, TransactionOutcome } from './producer-records.ts'
import { type ShardStep, TransactionShard, type TransactionShardParts } from './transaction-shard.ts'
import { libraryId, shardOfId, shardOfProducer } from './transactional-ids.ts'

/** The interval of the search for expired producers. */
const EXPIRY_PERIOD_MS = 60_000

export interface CoordinatorParts
  extends Pick<PartitionServices, 'config' | 'failingTasks' | 'partitions' | 'producerIds' | 'runtime' | 'stateMemory' | 'time' | 'view'> {
  readonly topic: InternalTopic
  readonly sendMarkers: TransactionShardParts['sendMarkers']
  readonly isUpToDate: () => boolean
  readonly graceMs: () => number
}

/** The number of transactions that this node has ended since it started. */
export interface TransactionCounts {
  committed: number
  readonly aborted: Map<EndCause, number>
}

export class TransactionCoordinator {
  readonly counts: TransactionCounts = { committed: 0, aborted: new Map() }
  readonly #parts: CoordinatorParts
  readonly #shards: Shards<LiveProducer, ProducerRecord>
  readonly #loaded = new WeakMap<Shard<LiveProducer, ProducerRecord>, TransactionShard>()
  readonly #expiry: Timer
  #isExpiring = false

  constructor(parts: CoordinatorParts) {
    const { config, runtime, time } = parts
    this.#parts = parts
    this.#shards = new Shards({
      ...parts,
      nodeId: config.nodeId,
      kind: PRODUCERS,
      openLog: (partition) => new PartitionShardLog(partition, runtime, time),
      prepare: async () => {},
      activated: (shard) => void this.#open(shard),
      tick: (shard) => this.#open(shard).tick(),
    })
    this.#expiry = everyOnceUsed(
      parts,
      () => parts.topic.metadata !== undefined,
      EXPIRY_PERIOD_MS,
      () => void this.#expire(),
    )
  }

  get producerCount(): number {
    return this.#shards.entityCount
  }

  get memoryBytes(): number {
    return this.#shards.memoryBytes
  }

  /** The shards that have finished loading. */
  shards(): TransactionShard[] {
    return this.#shards.active().map((shard) => this.#open(shard))
  }

  /** The partitions of `__transaction_state` that this node leads and is still loading. */
  loadingPartitions(): number[] {
    return this.#shards.loading()
  }

  /** Creates `__transaction_state` if it does not exist. */
  ensureTopic(): Promise<void> {
    return this.#shards.ensureTopic()
  }

  /** Initializes a Kafka producer. Aborts the open transaction of the previous client, and fences that client. */
  async init(request: decisions.InitRequest): Promise<ProducerEpoch> {
    const { id } = request
    const shard = this.#shardOfId(id)
    for (;;) {
      const spareProducerId = await this.#spareProducerId(shard, id)
      const result = await shard.changeWhenComplete(id, ({ current }) => {
        if (current === undefined) this.#checkProducerLimit('kafka')
        return decisions.initProducer(current, request, { nowMs: this.#nowMs(), spareProducerId })
      })
      if (result !== undefined) return result
    }
  }

  /** Adds or verifies participants of a Kafka producer's transaction, and returns the number of that transaction. */
  async register(request: decisions.Registration): Promise<number> {
    return this.#shardOfId(request.id).changeWhenComplete(request.id, ({ current }) => ({
      ...decisions.registerParticipants(current, request, this.#nowMs()),
      // A participant that has the transaction's marker rejects the number.
      isTentative: true,
    }))
  }

  /**
   * Ends a Kafka producer's transaction. `connection` increases with every connection that this node accepts. `refusalOf` returns the reason
   * why these participants cannot commit, if any. It runs as part of the decision, so that no participant is added unchecked.
   */
  async end(
    request: Omit<decisions.EndRequest, 'refusal'>,
    connection: number,
    refusalOf: (participants: Participants) => TidemarkError | undefined,
  ): Promise<ProducerEpoch> {
    const { id, commit, bumpsEpoch } = request
    const shard = this.#shardOfId(id)
    const spareProducerId = bumpsEpoch && shard.producers.has(id) ? await this.#spareProducerId(shard, id) : undefined
    const result = await shard.changeWhenComplete(id, (producer) => {
      const { current } = producer
      if (!bumpsEpoch && current !== undefined && decisions.isUsable(current, request)) producer.checkConnection(connection)
      const refusal = commit && current?.state === 'open' ? refusalOf(current.participants) : undefined
      return decisions.endTransaction(current, { ...request, refusal }, { nowMs: this.#nowMs(), spareProducerId })
    })
    await shard.whenComplete(id)
    if (TidemarkError.is(result)) throw result
    return result
  }

  /** Allocates a producer for the client library or a route in the given partition of `__transaction_state`. */
  async initLibrary(partition: number, owner: string, timeoutMs: number, kind: Exclude<ProducerKind, 'kafka'>): Promise<ProducerEpoch> {
    const shard = this.#shardAt(partition, 'requests')
    this.#checkProducerLimit(kind)
    const spareProducerId = await this.#takeProducerId(partition)
    const id = libraryId(spareProducerId)
    await shard.change(id, () => {
      this.#checkProducerLimit(kind)
      return decisions.initProducer(undefined, { id, owner, timeoutMs }, { nowMs: this.#nowMs(), spareProducerId })
    })
    return { producerId: spareProducerId, epoch: 0 }
  }

  async heartbeat(principal: string, client: ProducerEpoch): Promise<void> {
    const id = libraryId(client.producerId)
    await this.#shardOfId(id).change(id, (producer) => {
      decisions.checkLibraryEpoch(ownedBy(principal, producer), client)
      producer.noteOpen(this.#parts.runtime.clock.monotonic())
      return { result: undefined, isTentative: true }
    })
  }

  /** Ends a transaction of the client library. */
  async endLibrary(principal: string, request: decisions.LibraryEndRequest): Promise<EndTransactionResponse> {
    const id = libraryId(request.producerId)
    const shard = this.#shardOfId(id)
    const result = await shard.changeWhenComplete(id, (producer) => {
      const nowMs = this.#nowMs()
      const startedMs = producer.openTransaction(nowMs, this.#parts.runtime.clock.monotonic())?.startedMs ?? nowMs
      return decisions.endLibraryTransaction(ownedBy(principal, producer), request, startedMs, nowMs)
    })
    const complete = await shard.whenComplete(id)
    if (TidemarkError.is(result)) throw result
    const abortCause = result.marker.committed ? '' : result.cause
    return { nextEpoch: result.next.epoch, complete, abortCause, coordinatorId: this.#parts.config.nodeId }
  }

  /** Answers a participant that has an open transaction. */
  async resolve(inquiry: Inquiry): Promise<Resolution> {
    const shard = this.#shardOfProducer(inquiry.producerId)
    return shard.change(shard.idOf(inquiry.producerId), (producer): ShardStep<Resolution> => {
      const resolution = decisions.resolveInquiry(producer.current, inquiry)
      if (!resolution.pending || producer.current?.owner === undefined) return { result: resolution, isTentative: resolution.pending }
      producer.noteOpen(this.#parts.runtime.clock.monotonic(), inquiry)
      // The participant is now part of the transaction, so an abort reaches it as a marker.
      const isAbandoned = inquiry.abandoned && inquiry.principal === producer.current.owner
      return { next: isAbandoned ? shard.aborted(producer, 'abandoned') : undefined, result: resolution, isTentative: true }
    })
  }

  /**
   * Aborts the producer's open transaction for an operator, and returns the resulting state. Returns undefined if no transaction is open, or
   * if `epoch` is given and the open transaction has another one.
   */
  async abort(id: string, epoch?: number): Promise<TransactionalProducer | undefined> {
    const shard = this.#shardOfId(id)
    const aborted = await shard.changeWhenComplete(id, (producer) => {
      const { current } = producer
      if (current === undefined || (epoch ?? current.epoch) !== current.epoch) return { result: undefined }
      // The operator has seen the epoch in a participant, which may not have inquired yet.
      if (epoch !== undefined && current.owner !== undefined && epoch <= TRANSACTION_EPOCH_MAX)
        producer.noteOpen(this.#parts.runtime.clock.monotonic())
      const next = shard.aborted(producer, 'operator')
      return { next, result: next }
    })
    await shard.whenComplete(id)
    return aborted
  }

  /** The transactional id that has this producer id, if any. */
  idOf(producerId: number): string | undefined {
    return this.#shardOfProducer(producerId).idOf(producerId) || undefined
  }

  /** The producer's state. An open transaction of the client library is included once a heartbeat or an inquiry has reported it. */
  describe(id: string): TransactionalProducer | undefined {
    const producer = this.#shardOfId(id).producers.get(id)
    return producer && this.describeProducer(producer)
  }

  /** Like `describe`, for a producer of one of the `shards`. */
  describeProducer(producer: LiveProducer): TransactionalProducer | undefined {
    return producer.openTransaction(this.#nowMs(), this.#parts.runtime.clock.monotonic()) ?? producer.current
  }

  close(reason: TidemarkError): void {
    this.#expiry.cancel()
    this.#shards.close(reason)
  }

  #shardOfId(id: string): TransactionShard {
    return this.#shardAt(shardOfId(id, this.#partitionCount()), id)
  }

  #shardOfProducer(producerId: number): TransactionShard {
    return this.#shardAt(shardOfProducer(producerId, this.#partitionCount()), `of producer ${producerId}`)
  }

  #shardAt(partition: number, key: string): TransactionShard {
    const shard = this.#shards.existingShardAt(partition, key)
    shard.checkActive()
    return this.#open(shard)
  }

  /** 1 while the topic does not exist, in which case `#shardAt` throws. */
  #partitionCount(): number {
    return this.#parts.topic.metadata?.partitions.length ?? 1
  }

  #open(shard: Shard<LiveProducer, ProducerRecord>): TransactionShard {
    const { runtime, time, sendMarkers } = this.#parts
    const opened =
      this.#loaded.get(shard) ?? new TransactionShard(shard, { runtime, time, sendMarkers, decided: (one) => this.#count(one) })
    this.#loaded.set(shard, opened)
    return opened
  }

  #count({ marker, cause }: TransactionOutcome): void {
    if (marker.committed) this.counts.committed++
    else this.counts.aborted.set(cause, (this.counts.aborted.get(cause) ?? 0) + 1)
  }

  /** Takes a producer id if the producer is new or has used its last epoch. */
  async #spareProducerId(shard: TransactionShard, id: string): Promise<number | undefined> {
    const epoch = shard.producers.get(id)?.current?.epoch ?? TRANSACTION_EPOCH_MAX
    return epoch >= TRANSACTION_EPOCH_MAX ? this.#takeProducerId(shard.partition) : undefined
  }

  #takeProducerId(partition: number): Promise<number> {
    const partitionCount = this.#partitionCount()
    return this.#parts.producerIds.take((producerId) => shardOfProducer(producerId, partitionCount) === partition % partitionCount)
  }

  #checkProducerLimit(kind: ProducerKind): void {
    const { config, stateMemory } = this.#parts
    checkProducerLimit(kind, this.producerCount, config.limits.transactionsMax)
    if (kind === 'kafka') stateMemory.checkNew('add a transactional id')
    // An application that uses the library gets a new producer whenever it starts.
    else if (kind === 'library') stateMemory.checkNeeded('add a transactional producer')
  }

  async #expire(): Promise<void> {
    if (this.#isExpiring) return
    this.#isExpiring = true
    const { config, runtime, stateMemory } = this.#parts
    const capacity = stateMemory.allowance(this.producerCount, { bytes: PRODUCER_BYTES, isNeeded: false }, 1)
    const fraction = evictionFraction(this.producerCount, Math.min(config.limits.transactionsMax, capacity))
    await this.#shards.runTask('transaction-expiry', 'transactions.expiry-failed', async (stored) => {
      const shard = this.#open(stored)
      await shard.expire(config.limits.transactionalIdExpiryMs)
      await shard.evict(fraction)
      await nextTurn(runtime.timers)
    })
    this.#isExpiring = false
  }

  #nowMs(): number {
    return Math.floor(this.#parts.time.atMost())
  }
}

/** Returns the state of a producer of the client library. Throws unless it exists and `principal` has allocated it. */
function ownedBy(principal: string, { id, current }: LiveProducer): TransactionalProducer {
  const producer = decisions.requireProducer(current, id)
  if (producer.owner === principal) return producer
  throw new TidemarkError('TRANSACTIONAL_ID_AUTHORIZATION_FAILED', `${principal} did not allocate producer ${id}`, { outcome: 'failed' })
}
