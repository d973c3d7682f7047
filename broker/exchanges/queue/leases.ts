/**
 * A worker of one queue: leases messages for this node's clients, extends the leases, and settles them in batches.
 *
 * After a failed request it is unknown which messages the worker holds. Its id is then retired, as in `docs/internals/queues.md`.
 */
import type { MessageWork } from '../../../protocol/gen/tidemark/v1/exchange_nodes.ts'
import { sleep, withRetries } from '../../../protocol/retry.ts'
import { exchangeWorkerId, isFencedWorker } from '../../queues/exchange-workers.ts'
import { type ExchangeDeps, randomId } from '../services.ts'
import { type Action, LEASE_MS, type LeasedMessage, NO_WORK, type Store, WORK_MESSAGES_MAX } from '../stores/store.ts'

/** Leaves most of the lease for a failover. */
const EXTEND_AFTER_MS = LEASE_MS / 6
/** The limits of `linger`: an absolute one, and a share of the time for which the client has held the message. */
const LINGER_MAX_MS = 5
const LINGER_SHARE = 1 / 8

interface Worker {
  readonly id: string
  /**
   * The offsets of delivered messages that may remain leased after their settlement. Every retirement must list them, or they would be
   * released and lose their redelivered flag. The id leases no further messages once it has one, which bounds the set.
   */
  readonly inDoubt: Set<number>
}

export interface Lease {
  readonly holder: Leases
  readonly worker: Worker
  readonly offset: number
  readonly attempt: number
  /** Monotonic. */
  readonly takenAtMs: number
  /** When to extend the lease (monotonic). */
  extendAtMs: number
}

export interface Taken extends LeasedMessage {
  readonly lease: Lease
}

/** The settlements of one request. */
interface Batch {
  readonly worker: Worker
  readonly entries: { readonly lease: Lease; readonly action: Action; readonly reason: string | undefined }[]
  readonly done: PromiseWithResolvers<void>
  lingerMs: number
}

export class Leases {
  readonly #broker: ExchangeDeps
  readonly #store: Store
  readonly #signal: AbortSignal
  /** Includes the leases whose settlement is in flight. */
  readonly #held = new Set<Lease>()
  readonly #unsent: Batch[] = []
  #worker: Worker
  #isFlushing = false
  /** True during `linger`, and during a `take` with settlements, which does not wait for messages. */
  #isTakeSettling = false
  /** Requests that lease messages and retirements run one at a time. */
  #turn: Promise<unknown> = Promise.resolve()

  constructor(broker: ExchangeDeps, store: Store, signal: AbortSignal) {
    this.#broker = broker
    this.#store = store
    this.#signal = signal
    this.#worker = this.#newWorker()
  }

  /** Makes one attempt, unless `isWanted` has become false when its turn comes. Unsent settlements share the request, and so its commit. */
  take(max: number, waitMs = 0, isWanted = (): boolean => true): Promise<Taken[]> {
    return this.#inTurn(async () => {
      if (!isWanted()) return []
      if (isFencedWorker(this.#broker.view.image, this.#worker.id)) this.#worker = this.#newWorker()
      const worker = this.#worker
      const batch = this.#unsent[0]?.worker === worker ? this.#unsent.shift() : undefined
      this.#isTakeSettling = batch !== undefined
      const leased = await this.#send(worker, batch, { max: Math.min(max, WORK_MESSAGES_MAX), waitMs }).finally(() => {
        this.#isTakeSettling = false
        this.#flushSoon()
      })
      const takenAtMs = this.#broker.runtime.clock.monotonic()
      return leased.map(({ offset, attempt, enqueuedMs, message }) => {
        const lease = { holder: this, worker, offset, attempt, takenAtMs, extendAtMs: takenAtMs + EXTEND_AFTER_MS }
        this.#held.add(lease)
        return { offset, attempt, enqueuedMs, message, lease }
      })
    })
  }

  /** Collects more settlements for the next `take`, because each costs a commit. The time since `sinceMs` (monotonic) counts as waited. */
  async linger(sinceMs: number): Promise<void> {
    const { clock, timers } = this.#broker.runtime
    this.#isTakeSettling = true
    while (clock.monotonic() + 1 <= sinceMs + (this.#unsent[0]?.lingerMs ?? 0)) await sleep(1, timers)
    this.#isTakeSettling = false
    this.#flushSoon()
  }

  /** If this fails, the long poll ends at its timeout. */
  endPoll(): void {
    this.#work(this.#worker, { endsPoll: true }).catch(() => {})
  }

  /** Never rejects. If the settlement keeps failing, the lease expires and the message is redelivered. */
  settle(lease: Lease, action: Action, reason?: string): Promise<void> {
    let batch = this.#unsent.findLast(({ worker }) => worker === lease.worker)
    if (batch === undefined || batch.entries.length >= WORK_MESSAGES_MAX) {
      batch = { worker: lease.worker, entries: [], done: Promise.withResolvers(), lingerMs: LINGER_MAX_MS }
      this.#unsent.push(batch)
      this.#flushSoon()
    }
    batch.entries.push({ lease, action, reason })
    batch.lingerMs = Math.min(batch.lingerMs, LINGER_SHARE * (this.#broker.runtime.clock.monotonic() - lease.takenAtMs))
    return batch.done.promise
  }

  /** Stops extending a lease that a transaction has ended. */
  forget(lease: Lease): void {
    this.#held.delete(lease)
  }

  /** Must be called if a transaction that acknowledged the message has failed, because it blocks settlements until it is aborted. */
  markInDoubt({ worker, offset }: Lease): void {
    worker.inDoubt.add(offset)
    this.#replace(worker)
  }

  extendDue(nowMs: number): void {
    for (const lease of this.#held) {
      if (lease.extendAtMs > nowMs) continue
      lease.extendAtMs = Number.POSITIVE_INFINITY
      void this.settle(lease, 'extend')
    }
  }

  #flushSoon(): void {
    if (this.#isFlushing || this.#unsent.length === 0) return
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

  async #send(worker: Worker, batch: Batch | undefined, wanted: Partial<MessageWork>): Promise<LeasedMessage[]> {
    const settlements = batch?.entries.map(({ lease: { offset, attempt }, action, reason }) => ({ offset, attempt, action, reason })) ?? []
    try {
      const leased = await this.#work(worker, { ...wanted, settlements })
      this.#complete(batch)
      return leased
    } catch (error) {
      this.#replace(worker)
      void this.#inTurn(() => this.#retire(worker, batch))
      throw error
    }
  }

  #replace(worker: Worker): void {
    if (worker !== this.#worker) return
    this.endPoll()
    this.#worker = this.#newWorker()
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
    await withRetries(runtime, runtime.clock.monotonic() + LEASE_MS, this.#signal, attempt).catch((error: unknown) => {
      for (const { offset } of settlements) worker.inDoubt.add(offset)
      if (!this.#signal.aborted) runtime.log.warn('exchanges.not-settled', { count: settlements.length, error })
    })
    this.#complete(batch)
  }

  #complete(batch: Batch | undefined): void {
    const extendAtMs = this.#broker.runtime.clock.monotonic() + EXTEND_AFTER_MS
    for (const { lease, action } of batch?.entries ?? []) {
      if (action === 'extend') lease.extendAtMs = extendAtMs
      else this.#held.delete(lease)
    }
    batch?.done.resolve()
  }

  async #work(worker: Worker, request: Partial<MessageWork>): Promise<LeasedMessage[]> {
    return this.#signal.aborted ? [] : this.#store.work({ ...NO_WORK, ...request, worker: worker.id })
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
