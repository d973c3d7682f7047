/**
 * Sends batches to their partition leaders, in order and without duplicates.
 *
 * The possible results of an attempt:
 *
 * - Acknowledged: the records succeed.
 * - Retriable error or lost connection: the batch is retried with the same sequence numbers, and later batches wait (see `PartitionQueue`).
 * - Fatal error, definitely not written: the records fail (`failed`), and later batches reuse the sequence numbers.
 * - Invalid records that the leader lists: as above, but only their sends fail. The rest of the batch is sent again.
 * - Abandoned, possibly written: the records fail (`indeterminate`), and the partition continues with a new producer id. The old sequence
 *   numbers are never reused.
 * - The leader's producer state has diverged: the records fail, and the partition continues with a new producer id.
 *
 * Records fail at their delivery timeout regardless of the state of their batch. An expired in-flight batch stays in its queue until its
 * response arrives, because the response determines what happens to its sequence numbers. So does a later batch that already has sequence
 * numbers.
 */
import { TidemarkError } from '../../protocol/errors.ts'
import type { Timer, Timers } from '../../runtime/runtime.ts'
import type { ClusterClient } from '../cluster-client.ts'
import { backoffMs, sleep } from '../../protocol/retry.ts'
import type { Accumulator } from './accumulator.ts'
import type { PartitionQueue, ProducerBatch, SequenceState } from './partition-queue.ts'
import { LOST_TRACK, MAY_STILL_COMMIT, NOTHING_WRITTEN } from './produce-errors.ts'
import type { BatchEvents, SentBatch } from './produce-stream.ts'
import { ProduceStreams } from './produce-streams.ts'
import type { RecreatedTopics } from './recreated-topics.ts'
import type { ProducerSettings } from './settings.ts'
import { SharedBackoffs } from './shared-backoffs.ts'
import { Withdrawals } from './withdrawal.ts'

/** How long past the delivery timeout a batch for a full partition waits for its response, which makes its outcome definite. */
const BACKLOG_GRACE_MS = 2000

/** Up to this many partitions with batches, every drain visits all of them. Beyond it, only those that have changed. */
const FULL_DRAIN_QUEUES_MAX = 256

/** Beyond this many partitions with batches, they share their backoffs. */
const OWN_BACKOFF_QUEUES_MAX = 16

/** Replaces parts of a sender, for the batches of a transaction. */
export interface SenderOverrides {
  /** Streams that other senders also use. Their owner closes them. */
  readonly streams?: ProduceStreams
  /** Returns the sequence state for a partition, instead of a producer id from the cluster. An exception fails the partition's batches. */
  readonly identityOf?: (queue: PartitionQueue) => SequenceState
  /** Called for each acknowledged batch, before its records succeed. */
  readonly onAcknowledged?: (sent: SentBatch) => void
  /** Called when a batch is refused with `BACKLOG_FULL`, before it is retried. */
  readonly onBacklogFull?: (error: TidemarkError) => void
}

export class Sender {
  /** Undefined with `withdrawOnAbort: false`. */
  readonly withdrawals: Withdrawals | undefined
  readonly #client: ClusterClient
  readonly #accumulator: Accumulator
  readonly #recreated: RecreatedTopics
  readonly #settings: ProducerSettings
  readonly #overrides: SenderOverrides
  readonly #streams: ProduceStreams
  readonly #events: BatchEvents = {
    acknowledged: (sent, baseOffset, appendTimeMs) => this.#acknowledged(sent, baseOffset, appendTimeMs),
    rejected: (sent, error, isUnwritten, invalid) => this.#failed(sent, error, !isUnwritten && !NOTHING_WRITTEN.has(error.code), invalid),
    lost: (sent, error) => this.#failed(sent, error, true),
  }
  readonly #linger: Linger
  #backoffs: SharedBackoffs | undefined
  /**
   * The producer id to give to partitions that have none yet. When any partition has to stop using its id, this is cleared so that a new id
   * is requested.
   */
  #producerId: Promise<number> | undefined
  /** The queues and topics that the scheduled drain must visit. Undefined if none is scheduled. */
  #changed: Set<PartitionQueue | string> | 'all' | undefined
  #isClosed = false
  #expiryTimer: Timer | undefined

  constructor(
    client: ClusterClient,
    accumulator: Accumulator,
    recreated: RecreatedTopics,
    settings: ProducerSettings,
    overrides: SenderOverrides,
  ) {
    this.#overrides = overrides
    this.#streams = overrides.streams ?? new ProduceStreams(client, settings)
    this.#client = client
    this.#accumulator = accumulator
    this.#recreated = recreated
    this.#settings = settings
    if (settings.withdrawsOnAbort)
      this.withdrawals = new Withdrawals(accumulator, () => client.runtime.timers.nextTurn(() => this.#scheduleDrain()))
    this.#linger = new Linger(client.runtime.timers, settings.lingerMs, () => {
      if (!this.#isClosed) this.#drain(accumulator.busy)
    })
  }

  /** Call after opening a batch. Sending is deferred to the end of this event loop turn, to batch more records. */
  wake(queue: PartitionQueue): void {
    this.#scheduleDrain(queue)
    this.#watchExpiry()
  }

  /** Sends open batches without lingering. */
  flushOpenBatches(): void {
    for (const queue of this.#accumulator.busy) queue.closeOpen()
    this.#scheduleDrain()
  }

  /**
   * Discards the shared producer id, so that the next partition that needs an id requests a new one. Partitions that already have an id
   * keep it.
   */
  renewProducerId(): void {
    this.#producerId = undefined
  }

  /** Stops sending and fails all unacknowledged batches. */
  close(error: TidemarkError): void {
    this.#isClosed = true
    this.#linger.close()
    this.#expiryTimer?.cancel()
    if (this.#overrides.streams === undefined) this.#streams.close()
    for (const queue of [...this.#accumulator.busy]) {
      for (const batch of queue.inFlight.splice(0).reverse()) {
        batch.mayBeWritten = true
        queue.waiting.unshift(batch)
      }
      this.#failAll(queue, error)
    }
  }

  /** `changed` is the queue or the topic that may have become sendable. Without it, any queue may have. */
  #scheduleDrain(changed?: PartitionQueue | string): void {
    if (this.#isClosed) return
    if (this.#changed === undefined) queueMicrotask(() => this.#drainChanged())
    const isAll = changed === undefined || this.#accumulator.busy.size <= FULL_DRAIN_QUEUES_MAX
    this.#changed = isAll || this.#changed === 'all' ? 'all' : (this.#changed ?? new Set()).add(changed)
  }

  #drainChanged(): void {
    const changed = this.#changed ?? []
    const accumulator = this.#accumulator
    this.#changed = undefined
    if (this.#isClosed) return
    if (changed === 'all') this.#drain(accumulator.busy)
    else this.#drain(new Set([...changed].flatMap((one) => (typeof one === 'string' ? accumulator.queuesOf(one) : one))))
  }

  /** Sends all sendable batches of the queues. Each round sends one batch per partition, grouped by node. */
  #drain(queues: ReadonlySet<PartitionQueue>): void {
    const nowMs = this.#client.runtime.clock.monotonic()
    this.withdrawals?.apply()
    this.#accumulator.shed()
    for (let isMore = true; isMore;) {
      isMore = false
      const byNode = new Map<string, SentBatch[]>()
      for (const queue of queues) {
        if (queue.endBackoff !== undefined) this.#endBackoffIfMoved(queue)
        if (this.#recreated.held(queue.topic) !== undefined || !queue.isSendable(nowMs, this.#settings.lingerMs)) continue
        const leader = this.#leaderOf(queue)
        if (leader === undefined) continue
        const sent = { queue, batch: queue.take(this.#settings.compression), events: this.#events, ...leader }
        const group = byNode.get(leader.address)
        if (group === undefined) byNode.set(leader.address, [sent])
        else group.push(sent)
        isMore = true
      }
      for (const [address, sent] of byNode) this.#streams.send(address, sent)
    }
    this.#linger.arm(this.#accumulator.busy, nowMs)
  }

  /** Returns the leader for the queue. If the leader or producer id is missing, requests it and returns undefined. */
  #leaderOf(queue: PartitionQueue): { address: string; topicId: Buffer; leaderEpoch: number } | undefined {
    if (this.#settings.idempotent && queue.identity === undefined) {
      this.#prepare(queue, async () => {
        queue.identity = this.#overrides.identityOf?.(queue) ?? (await this.#newIdentity())
      })
      return undefined
    }
    const info = this.#client.knownTopic(queue.topic)
    const leader = info?.partitions[queue.partition]
    if (info !== undefined && leader?.address !== undefined)
      return { address: leader.address, topicId: info.topicId, leaderEpoch: leader.leaderEpoch }
    this.#prepare(queue, async () => {
      const fresh = await this.#client.refresh(queue.topic)
      // The response may also show new leaders for partitions that are in a backoff.
      this.#scheduleDrain(queue.topic)
      if (fresh.partitions[queue.partition]?.address === undefined)
        throw new TidemarkError('LEADER_NOT_AVAILABLE', `${queue.topic}-${queue.partition} has no leader`)
    })
    return undefined
  }

  /**
   * Pauses the queue while `work`, a leader lookup or producer id request, runs. After a retriable error, the queue resumes after a
   * backoff. Any other error fails the queue's unsent batches.
   */
  #prepare(queue: PartitionQueue, work: () => Promise<void>): void {
    queue.pauseCount++
    work()
      .catch((caught: unknown) => {
        const error = TidemarkError.from(caught)
        for (const batch of queue.waiting) batch.lastError = error
        if (!error.retriable) throw error
        return this.#wait(backoffMs(++queue.failureCount, this.#client.runtime.random, error.retryAfterMs), error.retryAfterMs)
      })
      .catch((caught: unknown) => this.#failAll(queue, TidemarkError.from(caught)))
      .finally(() => this.#resume(queue))
  }

  #wait(waitMs: number, minMs = 0): Promise<void> {
    const { runtime, closed } = this.#client
    if (this.#accumulator.busy.size <= OWN_BACKOFF_QUEUES_MAX) return sleep(waitMs, runtime.timers, closed)
    return (this.#backoffs ??= new SharedBackoffs(runtime, closed)).wait(waitMs, minMs)
  }

  #resume(queue: PartitionQueue): void {
    queue.pauseCount--
    this.#scheduleDrain(queue)
  }

  /**
   * Creates the sequence state for a partition, starting at sequence 0 with the shared producer id. The partition must not have used that
   * id before.
   */
  async #newIdentity(): Promise<SequenceState> {
    this.#producerId ??= this.#client.call('initProducer', {}, { isLookup: true }).then(({ producerId }) => producerId)
    const pendingId = this.#producerId
    try {
      return { id: await pendingId, epoch: 0, nextSequence: 0, isKnown: false }
    } catch (error) {
      if (this.#producerId === pendingId) this.#producerId = undefined
      throw error
    }
  }

  #acknowledged(sent: SentBatch, baseOffset: number, appendTimeMs: number): void {
    // A shared stream can still report a batch that `close` has failed.
    if (this.#isClosed) return
    const { queue, batch } = sent
    this.#overrides.onAcknowledged?.(sent)
    queue.acknowledged(batch)
    if (batch.identity !== undefined) batch.identity.isKnown = true
    this.#accumulator.succeed(queue, batch, this.#settings.acks === 'none' ? -1 : baseOffset, appendTimeMs)
    this.#onBatchCompleted(queue)
  }

  #failed({ queue, batch, leaderEpoch }: SentBatch, error: TidemarkError, mayBeWritten: boolean, invalid?: Buffer): void {
    if (this.#isClosed) return
    const wasFull = queue.backlogError !== undefined
    queue.failed(error)
    batch.lastError = error
    if (mayBeWritten) batch.mayBeWritten = true
    queue.isRecovering = true
    queue.failedEpoch = leaderEpoch
    // The topic was recreated, so its leader has no state for this producer.
    if (error.code === 'UNKNOWN_TOPIC_ID' && batch.identity !== undefined) batch.identity.isKnown = false
    if (this.#isRetriable(queue, batch, error)) {
      queue.putBack(batch)
      if (error.code === 'BACKLOG_FULL') {
        // The limit may be new, and determines the batch size. Its retry-after time is ignored, because workers can resume at any moment.
        if (!wasFull) this.#client.invalidateLeaders(queue.topic)
        this.#overrides.onBacklogFull?.(error)
      } else {
        queue.retryAfterMs = Math.max(queue.retryAfterMs, error.retryAfterMs ?? 0)
        if (error.code !== 'BUSY' && error.code !== 'DISK_FULL') this.#client.updateLeader(queue.topic, queue.partition, error)
      }
    } else {
      // The topic's size limit was lowered. Refresh the metadata to make later batches smaller.
      if (error.code === 'RECORD_TOO_LARGE') this.#client.invalidateLeaders(queue.topic)
      queue.finish(batch)
      if (batch.mayBeWritten || LOST_TRACK.has(error.code)) queue.needsRenewal = true
      if (!LOST_TRACK.has(error.code)) queue.gaps.push(batch)
      if (invalid && !batch.mayBeWritten && !batch.isSettled && !batch.identity?.isTransactional)
        for (const [part, index] of queue.retryValid(batch, invalid))
          this.#accumulator.fail(
            queue,
            part,
            index > 0 ? new TidemarkError(error.code, `record ${index} of the send: ${error.message}`) : error,
          )
      else this.#accumulator.fail(queue, batch, error)
    }
    this.#onBatchCompleted(queue)
  }

  #isRetriable(queue: PartitionQueue, batch: ProducerBatch, error: TidemarkError): boolean {
    if (error.code === 'OUT_OF_ORDER_SEQUENCE') return queue.hasEarlierUnsettled(batch) || queue.gaps.length > 0
    // Without sequence numbers, the leader cannot deduplicate a retry.
    if (!this.#settings.idempotent && MAY_STILL_COMMIT.has(error.code)) return false
    // Also retry `UNKNOWN_PARTITION`: the client's metadata contains the partition, so the leader's metadata is only lagging.
    return error.retriable || error.code === 'UNKNOWN_PARTITION'
  }

  #onBatchCompleted(queue: PartitionQueue): void {
    if (queue.isRecovering && queue.inFlight.length === 0) this.#recover(queue)
    else if (queue.backlogError !== undefined) this.#expire(queue)
    this.#recreated.onBatchCompleted(queue.topic)
    if (queue.isIdle) this.#accumulator.busy.delete(queue)
    this.#scheduleDrain(queue)
  }

  /** Repairs the queue's sequence state after all in-flight batches have completed, and retries after a backoff. */
  #recover(queue: PartitionQueue): void {
    queue.recovered()
    for (const gap of queue.gaps.splice(0)) if (!gap.mayBeWritten) queue.closeGap(gap)
    if (queue.needsRenewal) {
      this.#failWaiting(queue, (batch) => batch.mayBeWritten)
      this.#renewIdentity(queue)
    }
    this.#expire(queue)
    const { retryAfterMs } = queue
    const waitMs = backoffMs(++queue.failureCount, this.#client.runtime.random, retryAfterMs)
    queue.retryAfterMs = 0
    if (queue.waiting.length === 0 || this.#isClosed) return
    queue.pauseCount++
    const early = Promise.withResolvers<void>()
    queue.endBackoff = early.resolve
    Promise.race([this.#wait(waitMs, retryAfterMs), early.promise])
      .catch((closed: unknown) => this.#failAll(queue, TidemarkError.from(closed)))
      .finally(() => {
        queue.endBackoff = undefined
        this.#resume(queue)
      })
  }

  /** A backoff protects the node that has failed. Once any partition's lookup has shown a new leader, waiting only prolongs the failover. */
  #endBackoffIfMoved(queue: PartitionQueue): void {
    const leader = this.#client.knownTopic(queue.topic)?.partitions[queue.partition]
    if (leader?.address === undefined || leader.leaderEpoch <= queue.failedEpoch) return
    queue.failureCount = 0
    queue.endBackoff?.()
  }

  /** Switches the partition to a new producer id, so that the old sequence numbers are never reused. Requires that nothing is in flight. */
  #renewIdentity(queue: PartitionQueue): void {
    queue.needsRenewal = false
    this.renewProducerId()
    queue.identity = undefined
  }

  /** Sets a single timer for the delivery timeout of the oldest batch. */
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
    const graceMs = queue.inFlight.length > 0 && queue.backlogError !== undefined ? BACKLOG_GRACE_MS : 0
    const createdBeforeMs = this.#client.runtime.clock.monotonic() - this.#settings.deliveryTimeoutMs - graceMs
    const isExpired = (batch: ProducerBatch): boolean => batch.createdMs <= createdBeforeMs
    if (queue.open !== undefined && isExpired(queue.open)) queue.closeOpen()
    if (queue.inFlight.length > 0) this.#expireInPlace(queue, isExpired)
    else this.#expireWaiting(queue, isExpired)
    if (queue.isIdle) this.#accumulator.busy.delete(queue)
  }

  #expireWaiting(queue: PartitionQueue, isExpired: (batch: ProducerBatch) => boolean): void {
    // Expiring a possibly written batch requires a new producer id. Other possibly written batches must fail too, because resending them
    // with the new id could create duplicates.
    const hasUnknownOutcome = queue.waiting.some((batch) => isExpired(batch) && batch.mayBeWritten)
    const failed = this.#failWaiting(queue, (batch) => isExpired(batch) || (hasUnknownOutcome && batch.mayBeWritten))
    if (hasUnknownOutcome) this.#renewIdentity(queue)
    else for (const batch of failed) if (batch.baseSequence >= 0) queue.closeGap(batch)
  }

  #expireInPlace(queue: PartitionQueue, isExpired: (batch: ProducerBatch) => boolean): void {
    for (const batch of queue.inFlight) if (isExpired(batch)) this.#accumulator.fail(queue, batch, this.#timedOut(batch), true)
    this.#failWaiting(queue, (batch) => isExpired(batch) && batch.baseSequence < 0)
    for (const batch of queue.waiting) {
      if (!isExpired(batch)) continue
      this.#accumulator.fail(queue, batch, this.#timedOut(batch))
      // The batch's records were just reported as failed, so block sending until recovery has removed the batch.
      queue.isRecovering = true
    }
  }

  /** Removes and fails the waiting batches that match `isFailed`. None of them may be in flight. */
  #failWaiting(queue: PartitionQueue, isFailed: (batch: ProducerBatch) => boolean): ProducerBatch[] {
    const failed = queue.waiting.filter(isFailed)
    const { backlogError } = queue
    for (const batch of failed) {
      queue.waiting.splice(queue.waiting.indexOf(batch), 1)
      this.#accumulator.fail(queue, batch, backlogError === undefined || batch.mayBeWritten ? this.#timedOut(batch) : backlogError)
    }
    return failed
  }

  /** Fails all batches of the queue that are not in flight. */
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
    const reason = batch.lastError === undefined ? '' : `; last error: ${batch.lastError.message} (${batch.lastError.code})`
    const { deliveryTimeoutMs } = this.#settings
    const isExpired = batch.createdMs <= this.#client.runtime.clock.monotonic() - deliveryTimeoutMs
    const when = isExpired ? `within ${deliveryTimeoutMs} ms` : 'before another batch failed, after which a retry could create duplicates'
    const detail = `${batch.topic}-${batch.partition} did not acknowledge ${when}${reason}`
    return new TidemarkError('DELIVERY_TIMED_OUT', detail, { cause: batch.lastError })
  }
}

/** A timer that fires when the oldest open batch has waited for the producer's `linger` time. */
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

  /**
   * Sets the timer for the oldest open batch of these queues. `nowMs` is monotonic. Queues that are paused or have batches in flight are
   * ignored, because the sender checks them again when they resume or get a response.
   */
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
