/**
 * A worker of one queue: leases messages for this node's clients, extends the leases, and settles them in batches.
 *
 * After a failed request it is unknown which messages the worker holds. Its id is then retired, as in `docs/internals/queues.md`.
 */
import type { MessageWork } from '../../../protocol/gen/tidemark/v1/exchange_nodes.ts'
import { withRetries } from '../../../protocol/retry.ts'
import { exchangeWorkerId, isFencedWorker } from '../../queues/exchange-workers.ts'
import { type ExchangeDeps, randomId } from '../services.ts'
import { type Action, LEASE_MS, type LeasedMessage, NO_WORK, type Store, WORK_MESSAGES_MAX } from '../stores/store.ts'

/** Leaves most of the lease for a failover. */
const EXTEND_AFTER_MS = LEASE_MS / 6
/** How long after a response a lease counts as held. The rest allows for the delay of that response. */
const HELD_MS = LEASE_MS - EXTEND_AFTER_MS
/** How long an acknowledgement may wait for others, because each request costs a commit. */
const LINGER_MS = 20

interface Worker {
  readonly id: string
  /**
   * The offsets of delivered messages that may remain leased after their settlement. Every retirement must list them, or they would be
   * released and lose their redelivered flag. The id leases no further messages once it has one, which bounds the set.
   */
  readonly inDoubt: Set<number>
  /** The leader epoch at the first long poll. */
  leaderEpoch?: number | undefined
}

export interface Lease {
  readonly holder: Leases
  readonly worker: Worker
  readonly offset: number
  readonly attempt: number
  /** True from the start of a reserved lease until its first settlement. */
  isReserved: boolean
  /** True if the next deliveries need no commit, which the acknowledgement could share. */
  readonly mayLinger: boolean
  /** When to extend the lease (monotonic). */
  extendAtMs: number
  /** From when it may have expired without that (monotonic). */
  expiresMs: number
}

export interface Taken extends LeasedMessage {
  readonly lease: Lease
}

/** The settlements of one request. */
interface Batch {
  readonly worker: Worker
  readonly entries: { readonly lease: Lease; readonly action: Action; readonly reason: string | undefined }[]
  readonly done: PromiseWithResolvers<boolean>
  /** False while the batch waits for more acknowledgements. */
  isDue: boolean
}

export interface LeasesParts {
  readonly broker: ExchangeDeps
  readonly store: Store
  readonly signal: AbortSignal
  /** The epoch of the partition leader. Undefined for a temporary queue. */
  readonly leaderEpoch: () => number | undefined
  /** Called when a message returns to the queue. */
  readonly onReturn: () => void
}

export class Leases {
  readonly #broker: ExchangeDeps
  readonly #store: Store
  readonly #signal: AbortSignal
  readonly #parts: LeasesParts
  /** Includes the leases whose settlement is in flight. */
  readonly #held = new Set<Lease>()
  readonly #unsent: Batch[] = []
  #worker: Worker
  #isFlushing = false
  /** True during a `take` with settlements, which does not wait for messages. */
  #isTakeSettling = false
  /** Requests that lease messages and retirements run one at a time. */
  #turn: Promise<unknown> = Promise.resolve()

  constructor(parts: LeasesParts) {
    this.#parts = parts
    this.#broker = parts.broker
    this.#store = parts.store
    this.#signal = parts.signal
    this.#worker = this.#newWorker()
  }

  /** Makes one attempt, unless `isWanted` has become false when its turn comes. Due settlements share the request, and so its commit. */
  take(max: number, waitMs = 0, isWanted = (): boolean => true, reserve?: number): Promise<Taken[]> {
    return this.#inTurn(async () => {
      if (this.#hasNewLeader) await this.#followLeader()
      if (!isWanted()) return []
      if (isFencedWorker(this.#broker.view.image, this.#worker.id)) this.#worker = this.#newWorker()
      const worker = this.#worker
      if (waitMs > 0) worker.leaderEpoch ??= this.#parts.leaderEpoch()
      const batch = this.#unsent[0]?.worker === worker && this.#unsent[0].isDue ? this.#unsent.shift() : undefined
      this.#isTakeSettling = batch !== undefined
      const leased = await this.#send(worker, batch, { max: Math.min(max, WORK_MESSAGES_MAX), waitMs }, reserve).finally(() => {
        this.#isTakeSettling = false
        this.#flushSoon()
      })
      const nowMs = this.#broker.runtime.clock.monotonic()
      const [extendAtMs, expiresMs] = [nowMs + EXTEND_AFTER_MS, nowMs + HELD_MS]
      return leased.map(({ offset, attempt, enqueuedMs, message, isReserved = false, isAhead = false }) => {
        const lease = { holder: this, worker, offset, attempt, isReserved, mayLinger: isReserved || isAhead, extendAtMs, expiresMs }
        this.#held.add(lease)
        return { offset, attempt, enqueuedMs, message, lease }
      })
    })
  }

  /** If this fails, the long poll ends at its timeout. */
  endPoll(): void {
    this.#work(this.#worker, { endsPoll: true }).catch(() => {})
  }

  /** Never rejects. Resolves with false if the settlement has taken so long that the lease may have expired, and the message be redelivered. */
  settle(lease: Lease, action: Action, reason?: string): Promise<boolean> {
    const batch = this.#add(lease, action, reason)
    this.#hurry(batch)
    if (action === 'requeue' || action === 'requeue-at-back') this.#parts.onReturn()
    return batch.done.promise
  }

  /** Like `settle`, for an acknowledgement that nobody waits for. A caller that starts to wait must call `flush`. */
  acknowledge(lease: Lease): Promise<boolean> {
    if (!lease.mayLinger) return this.settle(lease, 'ack')
    const batch = this.#add(lease, 'ack', undefined)
    if (batch.entries.length === 1) this.#broker.runtime.timers.after(LINGER_MS, () => this.#hurry(batch))
    return batch.done.promise
  }

  flush(): void {
    for (const batch of this.#unsent) this.#hurry(batch)
  }

  /** Stops extending a lease that a transaction has ended. */
  forget(lease: Lease): void {
    lease.isReserved = false
    this.#held.delete(lease)
  }

  /** Must be called if a transaction that acknowledged the message has failed, because it blocks settlements until it is aborted. */
  markInDoubt({ worker, offset }: Lease): void {
    worker.inDoubt.add(offset)
    this.#replace(worker)
  }

  /** Must be called when the partition may have a new leader. */
  reviewLeader(): void {
    if (this.#hasNewLeader) void this.#inTurn(() => this.#followLeader())
  }

  extendDue(nowMs: number): void {
    for (const lease of this.#held) {
      if (lease.extendAtMs > nowMs) continue
      lease.extendAtMs = Number.POSITIVE_INFINITY
      void this.settle(lease, 'extend')
    }
  }

  #add(lease: Lease, action: Action, reason: string | undefined): Batch {
    let batch = this.#unsent.findLast(({ worker }) => worker === lease.worker)
    if (batch === undefined || batch.entries.length >= WORK_MESSAGES_MAX) {
      batch = { worker: lease.worker, entries: [], done: Promise.withResolvers(), isDue: false }
      this.#unsent.push(batch)
    }
    lease.isReserved = false
    batch.entries.push({ lease, action, reason })
    return batch
  }

  #hurry(batch: Batch): void {
    batch.isDue = true
    this.#flushSoon()
  }

  #flushSoon(): void {
    if (this.#isFlushing || !this.#unsent.some(({ isDue }) => isDue)) return
    this.#isFlushing = true
    this.#broker.runtime.timers.nextTurn(() => {
      // The next `take` can include one batch, which saves a commit.
      if (this.#isTakeSettling && this.#unsent.length === 1) {
        this.#isFlushing = false
        return
      }
      void Promise.allSettled(this.#unsent.splice(0).map((batch) => this.#send(batch.worker, batch, {}))).then(() => {
        this.#isFlushing = false
        this.#flushSoon()
      })
    })
  }

  async #send(worker: Worker, batch: Batch | undefined, wanted: Partial<MessageWork>, reserve?: number): Promise<LeasedMessage[]> {
    const settlements = batch?.entries.map(({ lease: { offset, attempt }, action, reason }) => ({ offset, attempt, action, reason })) ?? []
    try {
      const leased = await this.#work(worker, { ...wanted, settlements }, reserve)
      this.#complete(batch, true)
      return leased
    } catch (error) {
      this.#replace(worker)
      void this.#inTurn(() => this.#retire(worker, batch))
      throw error
    }
  }

  get #hasNewLeader(): boolean {
    const { leaderEpoch } = this.#worker
    return leaderEpoch !== undefined && leaderEpoch !== this.#parts.leaderEpoch()
  }

  /** A new leader assumes that the last one has used its advance lease, even if no request has failed. */
  async #followLeader(): Promise<void> {
    if (!this.#hasNewLeader) return
    const worker = this.#worker
    this.#replace(worker)
    await this.#retire(worker, undefined)
  }

  #replace(worker: Worker): void {
    if (worker !== this.#worker) return
    this.endPoll()
    this.#worker = this.#newWorker()
    // A new leader counts the messages of an advance lease as reserved, until it gets this report.
    for (const lease of this.#held) if (lease.worker === worker && lease.mayLinger && !lease.isReserved) void this.settle(lease, 'extend')
  }

  /** Repeats the settlements. The retirement replaces the releases, because a repeated release could end a later lease. */
  async #retire(worker: Worker, batch: Batch | undefined): Promise<void> {
    const { runtime } = this.#broker
    const settlements: MessageWork['settlements'] = []
    for (const { lease, action, reason } of batch?.entries ?? []) {
      if (action === 'release') this.#held.delete(lease)
      else settlements.push({ offset: lease.offset, attempt: lease.attempt, action, reason })
    }
    const held = [...this.#held].filter((lease) => lease.worker === worker).map(({ offset }) => offset)
    const received = [...new Set([...held, ...worker.inDoubt])]
    const attempt = (): Promise<unknown> => this.#work(worker, { settlements, endsPoll: true, retires: true, received })
    let isStored = true
    await withRetries(runtime, runtime.clock.monotonic() + LEASE_MS, this.#signal, attempt).catch((error: unknown) => {
      isStored = this.#signal.aborted
      for (const { offset } of settlements) worker.inDoubt.add(offset)
      if (!this.#signal.aborted) runtime.log.warn('exchanges.not-settled', { count: settlements.length, error })
    })
    this.#complete(batch, isStored)
  }

  #complete(batch: Batch | undefined, isStored: boolean): void {
    const nowMs = this.#broker.runtime.clock.monotonic()
    // A late request succeeds, but finds that the lease has expired.
    const isInTime = batch?.entries.every(({ lease }) => nowMs < lease.expiresMs) === true
    for (const { lease, action } of batch?.entries ?? []) {
      if (action !== 'extend') this.#held.delete(lease)
      else lease.extendAtMs = nowMs + EXTEND_AFTER_MS
      if (action === 'extend' && isStored && nowMs < lease.expiresMs) lease.expiresMs = nowMs + HELD_MS
    }
    batch?.done.resolve(isStored && isInTime)
  }

  async #work(worker: Worker, request: Partial<MessageWork>, reserve?: number): Promise<LeasedMessage[]> {
    return this.#signal.aborted ? [] : this.#store.work({ ...NO_WORK, ...request, worker: worker.id }, reserve)
  }

  #inTurn<Result>(run: () => Promise<Result>): Promise<Result> {
    const result = this.#turn.then(run)
    this.#turn = Promise.allSettled([result]).then(() => {})
    return result
  }

  #newWorker(): Worker {
    const { config, view } = this.#broker
    return { id: exchangeWorkerId(view.image, config.nodeId, randomId(this.#broker)), inDoubt: new Set() }
  }
}
