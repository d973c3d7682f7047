/**
 * Sends batches to the leaders of their partitions, in order, each once.
 *
 * What may become of a batch, and what follows:
 *
 * - The leader acknowledges it: its records succeed.
 * - It is refused for now, or lost with its connection: it is sent again with the same sequences. The batches behind it wait (see
 *   `PartitionQueue`).
 * - It is refused for good and certainly not written: its records fail (`failed`), and the batches behind it take its sequences.
 * - It is given up although it may have been written: its records fail (`indeterminate`), and the partition continues under a new producer
 *   id. The old sequences are never used for anything else.
 * - It is refused because the leader has lost track of the producer: its records fail, and the partition continues under a new producer id.
 *
 * Records fail at their delivery timeout whatever their batch is doing. A batch in flight then keeps its place until it is answered,
 * because the answer decides what happens to its sequences. So does a batch that waits behind it with sequences of its own.
 */
import { type ErrorCode, TidemarkError } from '../../protocol/errors.ts'
import type { Timer, Timers } from '../../runtime/runtime.ts'
import type { ClusterClient } from '../cluster-client.ts'
import { backoffMs, pause } from '../../protocol/retry.ts'
import type { Accumulator, Identity, PartitionQueue, ProducerBatch } from './accumulator.ts'
import { ProduceStream, type SentBatch } from './produce-stream.ts'
import type { RecreatedTopics } from './recreated-topics.ts'
import type { ProducerSettings } from './settings.ts'

/**
 * Errors that prove that nothing was written. Any other error may follow a write: a leader that is deposed, or whose topic is deleted,
 * answers the requests that still wait with NOT_LEADER, LEADER_NOT_AVAILABLE or UNKNOWN_TOPIC_ID.
 */
export const NOTHING_WRITTEN: ReadonlySet<ErrorCode> = new Set([
  'BUSY',
  'NOT_ENOUGH_REPLICAS',
  'FENCED_LEADER_EPOCH',
  'UNKNOWN_LEADER_EPOCH',
  'OUT_OF_ORDER_SEQUENCE',
  'INVALID_PRODUCER_EPOCH',
  'CORRUPT_BATCH',
  'UNKNOWN_TOPIC',
  'UNKNOWN_PARTITION',
  'RECORD_TOO_LARGE',
  'INVALID_TOPIC_NAME',
  'INVALID_ACKS',
  'INVALID_TIMESTAMP',
  'INVALID_REQUEST',
  'INVALID_RECORD',
  'UNSUPPORTED_COMPRESSION',
  'LIMIT_EXCEEDED',
  'UNSUPPORTED',
  'TOPIC_AUTHORIZATION_FAILED',
])

/** Errors of a batch that is written and may yet be acknowledged. */
const STILL_WRITING: ReadonlySet<ErrorCode> = new Set(['REQUEST_TIMED_OUT', 'NOT_ENOUGH_REPLICAS_AFTER_APPEND'])

/**
 * The leader lacks batches that were acknowledged, or has batches that were not. To continue under another producer id without an error
 * would hide a loss, or write records twice.
 */
const LOST_TRACK: ReadonlySet<ErrorCode> = new Set(['OUT_OF_ORDER_SEQUENCE', 'INVALID_PRODUCER_EPOCH'])

export class Sender {
  readonly #client: ClusterClient
  readonly #accumulator: Accumulator
  readonly #recreated: RecreatedTopics
  readonly #settings: ProducerSettings
  /** By address of the node. */
  readonly #streams = new Map<string, ProduceStream>()
  readonly #linger: Linger
  /** For partitions that have no producer id yet. They share it until one of them has to part with it. */
  #producerId: Promise<number> | undefined
  #isDrainDue = false
  #isClosed = false
  #expiryTimer: Timer | undefined

  constructor(client: ClusterClient, accumulator: Accumulator, recreated: RecreatedTopics, settings: ProducerSettings) {
    this.#client = client
    this.#accumulator = accumulator
    this.#recreated = recreated
    this.#settings = settings
    this.#linger = new Linger(client.runtime.timers, settings.lingerMs, () => {
      if (!this.#isClosed) this.#drain()
    })
  }

  /** A queue got a record. Batches leave once all records of this turn are in them. */
  wake(): void {
    this.#scheduleDrain()
    this.#watchExpiry()
  }

  /** Sends open batches without lingering. */
  hurry(): void {
    for (const queue of this.#accumulator.busy) queue.closeOpen()
    this.#scheduleDrain()
  }

  /** Partitions that have no producer id yet get a new one. The others keep theirs. */
  renewProducerId(): void {
    this.#producerId = undefined
  }

  /** Sends nothing more, and fails everything that is not acknowledged. */
  close(error: TidemarkError): void {
    this.#isClosed = true
    this.#linger.close()
    this.#expiryTimer?.cancel()
    for (const stream of this.#streams.values()) stream.close()
    for (const queue of [...this.#accumulator.busy]) {
      for (const batch of queue.inFlight.splice(0).reverse()) {
        batch.mayBeWritten = true
        queue.waiting.unshift(batch)
      }
      this.#failAll(queue, error)
    }
  }

  #scheduleDrain(): void {
    if (this.#isDrainDue || this.#isClosed) return
    this.#isDrainDue = true
    queueMicrotask(() => {
      this.#isDrainDue = false
      if (!this.#isClosed) this.#drain()
    })
  }

  /** Sends every batch that may be sent, one request for each node and round. */
  #drain(): void {
    const nowMs = this.#client.runtime.clock.monotonic()
    for (let isMore = true; isMore; ) {
      isMore = false
      const byNode = new Map<string, SentBatch[]>()
      for (const queue of this.#accumulator.busy) {
        if (this.#recreated.held(queue.topic) !== undefined || !queue.isSendable(nowMs, this.#settings.lingerMs)) continue
        const leader = this.#leaderOf(queue)
        if (leader === undefined) continue
        const sent = { queue, batch: queue.take(this.#settings.compression), ...leader }
        const group = byNode.get(leader.address)
        if (group === undefined) byNode.set(leader.address, [sent])
        else group.push(sent)
        isMore = true
      }
      for (const [address, sent] of byNode) this.#streamTo(address).send(sent)
    }
    this.#linger.arm(this.#accumulator.busy, nowMs)
  }

  /** Where the batches of the queue go. Undefined while the leader, or a producer id, is being asked for. */
  #leaderOf(queue: PartitionQueue): { address: string; topicId: Buffer; leaderEpoch: number } | undefined {
    if (this.#settings.idempotent && queue.identity === undefined) {
      this.#prepare(queue, async () => {
        queue.identity = await this.#newIdentity()
      })
      return undefined
    }
    const info = this.#client.knownTopic(queue.topic)
    const leader = info?.partitions[queue.partition]
    if (info !== undefined && leader?.address !== undefined)
      return { address: leader.address, topicId: info.topicId, leaderEpoch: leader.leaderEpoch }
    this.#prepare(queue, async () => {
      const fresh = await this.#client.refresh(queue.topic)
      if (fresh.partitions[queue.partition]?.address === undefined)
        throw new TidemarkError('LEADER_NOT_AVAILABLE', `${queue.topic}-${queue.partition} has no leader`)
    })
    return undefined
  }

  /** Does what the queue needs before it can send, until that works or fails for good. */
  #prepare(queue: PartitionQueue, work: () => Promise<void>): void {
    queue.pauseCount++
    work()
      .catch((caught: unknown) => {
        const error = TidemarkError.from(caught)
        for (const batch of queue.waiting) batch.lastError = error
        if (!error.retriable) throw error
        return this.#client.backoff(++queue.failureCount, error.retryAfterMs)
      })
      .catch((caught: unknown) => this.#failAll(queue, TidemarkError.from(caught)))
      .finally(() => this.#resume(queue))
  }

  #resume(queue: PartitionQueue): void {
    queue.pauseCount--
    this.#scheduleDrain()
  }

  /** For a partition that has not had the current producer id yet. */
  async #newIdentity(): Promise<Identity> {
    this.#producerId ??= this.#client.call('initProducer', {}).then(({ producerId }) => producerId)
    const asked = this.#producerId
    try {
      return { id: await asked, epoch: 0, nextSequence: 0, isKnown: false }
    } catch (error) {
      if (this.#producerId === asked) this.#producerId = undefined
      throw error
    }
  }

  #streamTo(address: string): ProduceStream {
    let stream = this.#streams.get(address)
    if (stream === undefined) {
      this.#closeIdle()
      stream = new ProduceStream(this.#client, address, this.#settings, {
        acknowledged: (sent, baseOffset, appendTimeMs) => this.#acknowledged(sent, baseOffset, appendTimeMs),
        refused: (sent, error, isUnwritten) => this.#failed(sent, error, !isUnwritten && !NOTHING_WRITTEN.has(error.code)),
        lost: (sent, error) => this.#failed(sent, error, true),
        silent: (sent) => this.#lookForLeaders(address, sent),
      })
      this.#streams.set(address, stream)
    }
    return stream
  }

  /** A node to which nothing was sent for long leads none of this producer's partitions. */
  #closeIdle(): void {
    const nowMs = this.#client.runtime.clock.monotonic()
    for (const [address, stream] of this.#streams) {
      if (!stream.isIdle(nowMs)) continue
      stream.close()
      this.#streams.delete(address)
    }
  }

  /** The node does not answer. Abandons it if another node leads one of these partitions by now. */
  #lookForLeaders(address: string, sent: readonly SentBatch[]): void {
    const topics = new Set(sent.map(({ queue }) => queue.topic))
    Promise.all([...topics].map((topic) => this.#client.refresh(topic))).then(
      () => {
        const hasMoved = sent.some(({ queue, batch }) => {
          const leader = this.#client.knownTopic(queue.topic)?.partitions[queue.partition]?.address
          return leader !== undefined && leader !== address && queue.inFlight.includes(batch)
        })
        if (!hasMoved || this.#isClosed) return
        this.#streams.get(address)?.abandon(new TidemarkError('UNAVAILABLE', `${address} does not answer, and another node leads`))
      },
      // No node knows of another leader: the request ends with its own timeout.
      () => {},
    )
  }

  #acknowledged({ queue, batch }: SentBatch, baseOffset: number, appendTimeMs: number): void {
    queue.acknowledged(batch)
    if (batch.identity !== undefined) batch.identity.isKnown = true
    this.#accumulator.succeed(queue, batch, this.#settings.acks === 'none' ? -1 : baseOffset, appendTimeMs)
    this.#answered(queue)
  }

  #failed({ queue, batch }: SentBatch, error: TidemarkError, mayBeWritten: boolean): void {
    batch.lastError = error
    if (mayBeWritten) batch.mayBeWritten = true
    queue.isRecovering = true
    // The name belongs to another topic now, whose leader knows nothing of the producer.
    if (error.code === 'UNKNOWN_TOPIC_ID' && batch.identity !== undefined) batch.identity.isKnown = false
    if (this.#isRetriable(queue, batch, error)) {
      queue.putBack(batch)
      queue.retryAfterMs = Math.max(queue.retryAfterMs, error.retryAfterMs ?? 0)
      if (error.code !== 'BUSY' && error.code !== 'DISK_FULL') this.#client.learnLeader(queue.topic, queue.partition, error)
    } else {
      // The topic's limit is lower than the client remembers: the next batches have to be smaller.
      if (error.code === 'RECORD_TOO_LARGE') this.#client.forget(queue.topic)
      queue.finish(batch)
      if (batch.mayBeWritten || LOST_TRACK.has(error.code)) queue.needsRenewal = true
      else queue.gaps.push(batch)
      this.#accumulator.fail(queue, batch, error)
    }
    this.#answered(queue)
  }

  #isRetriable(queue: PartitionQueue, batch: ProducerBatch, error: TidemarkError): boolean {
    if (error.code === 'OUT_OF_ORDER_SEQUENCE') return queue.hasEarlierUnsettled(batch) || queue.gaps.length > 0
    // Without sequences the leader cannot tell the second attempt from new records.
    if (!this.#settings.idempotent && STILL_WRITING.has(error.code)) return false
    // The metadata has the partition, so its leader will know it soon.
    return error.retriable || error.code === 'UNKNOWN_PARTITION'
  }

  #answered(queue: PartitionQueue): void {
    if (queue.isRecovering && queue.inFlight.length === 0) this.#recover(queue)
    this.#recreated.answered(queue.topic)
    if (queue.isIdle) this.#accumulator.busy.delete(queue)
    this.#scheduleDrain()
  }

  /** Everything that was in flight is answered: puts the queue in order, and sends again after a pause. */
  #recover(queue: PartitionQueue): void {
    queue.recovered()
    for (const gap of queue.gaps.splice(0)) queue.closeGap(gap)
    if (queue.needsRenewal) {
      this.#failWaiting(queue, (batch) => batch.mayBeWritten)
      this.#renewIdentity(queue)
    }
    this.#expire(queue)
    const { random, timers } = this.#client.runtime
    const waitMs = backoffMs(++queue.failureCount, random, queue.retryAfterMs)
    queue.retryAfterMs = 0
    if (queue.waiting.length === 0 || this.#isClosed) return
    queue.pauseCount++
    pause(waitMs, timers, this.#client.closed)
      .catch((closed: unknown) => this.#failAll(queue, TidemarkError.from(closed)))
      .finally(() => this.#resume(queue))
  }

  /**
   * The partition continues under a new producer id: the sequences of the old one are not used for anything else. Nothing may be in flight.
   */
  #renewIdentity(queue: PartitionQueue): void {
    queue.needsRenewal = false
    this.renewProducerId()
    queue.identity = undefined
  }

  /** One timer for all batches: it fires when the oldest of them has reached its delivery timeout. */
  #watchExpiry(): void {
    if (this.#expiryTimer !== undefined) return
    let oldestMs = Number.POSITIVE_INFINITY
    for (const { oldest } of this.#accumulator.busy) if (oldest !== undefined) oldestMs = Math.min(oldestMs, oldest.createdMs)
    if (oldestMs === Number.POSITIVE_INFINITY) return
    const { clock, timers } = this.#client.runtime
    const dueMs = Math.max(1, oldestMs + this.#settings.deliveryTimeoutMs - clock.monotonic())
    this.#expiryTimer = timers.after(Math.ceil(dueMs), () => {
      this.#expiryTimer = undefined
      for (const queue of [...this.#accumulator.busy]) this.#expire(queue)
      this.#watchExpiry()
    })
  }

  /** Fails the batches of the queue that have reached their delivery timeout. */
  #expire(queue: PartitionQueue): void {
    const bornBeforeMs = this.#client.runtime.clock.monotonic() - this.#settings.deliveryTimeoutMs
    const isExpired = (batch: ProducerBatch): boolean => batch.createdMs <= bornBeforeMs
    if (queue.open !== undefined && isExpired(queue.open)) queue.closeOpen()
    if (queue.inFlight.length > 0) this.#expireInPlace(queue, isExpired)
    else this.#expireWaiting(queue, isExpired)
    if (queue.isIdle) this.#accumulator.busy.delete(queue)
  }

  #expireWaiting(queue: PartitionQueue, isExpired: (batch: ProducerBatch) => boolean): void {
    // A batch that may have been written ends the producer id of its partition. Others that may have been written fail with it: sent under
    // the new id they could be written twice.
    const isUnknown = queue.waiting.some((batch) => isExpired(batch) && batch.mayBeWritten)
    const failed = this.#failWaiting(queue, (batch) => isExpired(batch) || (isUnknown && batch.mayBeWritten))
    if (isUnknown) this.#renewIdentity(queue)
    else for (const batch of failed) if (batch.baseSequence >= 0) queue.closeGap(batch)
  }

  #expireInPlace(queue: PartitionQueue, isExpired: (batch: ProducerBatch) => boolean): void {
    for (const batch of queue.inFlight) if (isExpired(batch)) this.#accumulator.fail(queue, batch, this.#timedOut(batch), true)
    this.#failWaiting(queue, (batch) => isExpired(batch) && batch.baseSequence < 0)
    for (const batch of queue.waiting) {
      if (!isExpired(batch)) continue
      this.#accumulator.fail(queue, batch, this.#timedOut(batch))
      // Its records were told that it failed, so it must not be sent any more.
      queue.isRecovering = true
    }
  }

  /** Takes the waiting batches that `isFailed` names out of the queue and fails them. Nothing of theirs may be in flight. */
  #failWaiting(queue: PartitionQueue, isFailed: (batch: ProducerBatch) => boolean): ProducerBatch[] {
    const failed = queue.waiting.filter(isFailed)
    for (const batch of failed) {
      queue.waiting.splice(queue.waiting.indexOf(batch), 1)
      this.#accumulator.fail(queue, batch, this.#timedOut(batch))
    }
    return failed
  }

  /** Fails everything of the queue that is not in flight. */
  #failAll(queue: PartitionQueue, error: TidemarkError): void {
    const failed = queue.takeWaiting()
    for (const batch of failed) this.#accumulator.fail(queue, batch, error)
    if (failed.some((batch) => batch.baseSequence >= 0)) {
      queue.needsRenewal = true
      queue.isRecovering = true
      if (queue.inFlight.length === 0) this.#recover(queue)
    }
    if (queue.isIdle) this.#accumulator.busy.delete(queue)
  }

  #timedOut(batch: ProducerBatch): TidemarkError {
    const reason = batch.lastError === undefined ? '' : `; last: ${batch.lastError.message} (${batch.lastError.code})`
    const detail = `${batch.topic}-${batch.partition} did not acknowledge within ${this.#settings.deliveryTimeoutMs} ms${reason}`
    return new TidemarkError('DELIVERY_TIMED_OUT', detail, { cause: batch.lastError })
  }
}

/** Fires when the oldest open batch has lingered long enough. */
export class Linger {
  readonly #timers: Timers
  readonly #lingerMs: number
  readonly #due: () => void
  #timer: Timer | undefined

  constructor(timers: Timers, lingerMs: number, due: () => void) {
    this.#timers = timers
    this.#lingerMs = lingerMs
    this.#due = due
  }

  /** `nowMs`: monotonic. A batch behind one in flight, or behind a pause, needs no timer: the answer or the end of the pause sends it. */
  arm(queues: Iterable<PartitionQueue>, nowMs: number): void {
    if (this.#lingerMs === 0) return
    this.#timer?.cancel()
    let oldestMs = Number.POSITIVE_INFINITY
    for (const { open, inFlight, pauseCount } of queues)
      if (open !== undefined && inFlight.length === 0 && pauseCount === 0) oldestMs = Math.min(oldestMs, open.createdMs)
    if (oldestMs === Number.POSITIVE_INFINITY) return
    this.#timer = this.#timers.after(Math.max(1, Math.ceil(oldestMs + this.#lingerMs - nowMs)), this.#due)
  }

  close(): void {
    this.#timer?.cancel()
  }
}
