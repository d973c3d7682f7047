/**
 * The transactional producers that a node uses on behalf of clients without a session. A producer belongs to one principal and runs one
 * transaction at a time. It is reused, because every allocation is a write that the coordinator keeps for an hour.
 */
import { TidemarkError } from '../../protocol/errors.ts'
import { LIBRARY_PRODUCER_EXPIRY_MS, TRANSACTION_EPOCH_MAX } from '../../protocol/transactions/limits.ts'
import type { Runtime } from '../../runtime/runtime.ts'
import type { ProducerEpoch } from './markers.ts'

/** Maximum number of producers, and so of concurrent transactions, per principal. */
export const PRODUCERS_PER_PRINCIPAL_MAX = 64

/** Maximum number of requests per principal that wait for a producer. */
export const WAITING_MAX = 1000

const WAIT_MAX_MS = 10_000

/** An idle producer is dropped well before the coordinator forgets it. */
const IDLE_MAX_MS = LIBRARY_PRODUCER_EXPIRY_MS / 2

/** How long a producer is avoided after its last transaction's markers were delayed, because its next transaction would wait for them. */
const AVOID_MS = 10_000

/** The state in which a transaction has left its producer. */
export interface ReturnedProducer extends ProducerEpoch {
  /** True if every participant has applied the outcome. */
  readonly complete: boolean
}

interface IdleProducer extends ReturnedProducer {
  readonly sinceMs: number
}

interface Pool {
  /** The most recently used producer is last. */
  idle: IdleProducer[]
  /** The number of requests that are using or allocating a producer. */
  busyCount: number
  readonly waiting: Set<() => void>
}

export class NodeProducers {
  readonly #runtime: Pick<Runtime, 'clock' | 'timers'>
  readonly #pools = new Map<string, Pool>()
  #sweptAtMs = 0

  constructor(runtime: Pick<Runtime, 'clock' | 'timers'>) {
    this.#runtime = runtime
  }

  /**
   * Calls `run` with an idle producer of the principal, or with undefined if `run` must allocate one. `run` calls `keep` if the producer
   * can be used again. Rejects with `BUSY` if no producer becomes available.
   */
  async use<Result>(
    principal: string,
    run: (producer: ProducerEpoch | undefined, keep: (producer: ReturnedProducer) => void) => Promise<Result>,
  ): Promise<Result> {
    const { clock } = this.#runtime
    this.#sweep()
    const pool = this.#pools.get(principal) ?? { idle: [], busyCount: 0, waiting: new Set() }
    this.#pools.set(principal, pool)
    if (pool.busyCount < PRODUCERS_PER_PRINCIPAL_MAX) pool.busyCount++
    else await this.#waitForTurn(principal, pool)
    try {
      return await run(this.#take(pool), (producer) => {
        if (producer.epoch <= TRANSACTION_EPOCH_MAX) pool.idle.push({ ...producer, sinceMs: clock.monotonic() })
      })
    } finally {
      const [next] = pool.waiting
      if (next === undefined) pool.busyCount--
      else next()
    }
  }

  /** Drops the idle producers of a principal, because their coordinator has lost its state. */
  clear(principal: string): void {
    this.#pools.get(principal)?.idle.splice(0)
  }

  #take({ idle, busyCount }: Pool): ProducerEpoch | undefined {
    const nowMs = this.#runtime.clock.monotonic()
    const ready = idle.findLastIndex(({ complete, sinceMs }) => complete || nowMs - sinceMs >= AVOID_MS)
    if (ready < 0 && busyCount + idle.length <= PRODUCERS_PER_PRINCIPAL_MAX) return undefined
    const [taken] = idle.splice(Math.max(0, ready), 1)
    return taken && { producerId: taken.producerId, epoch: taken.epoch }
  }

  /** Resolves when a finished request hands over its place in `busyCount`. */
  async #waitForTurn(principal: string, { waiting }: Pool): Promise<void> {
    const busy = (): TidemarkError =>
      new TidemarkError('BUSY', `${principal} is running ${PRODUCERS_PER_PRINCIPAL_MAX} transactions on this node, which is the limit`, {
        retryAfterMs: 1000,
        outcome: 'failed',
      })
    if (waiting.size >= WAITING_MAX) throw busy()
    const { promise, resolve, reject } = Promise.withResolvers<void>()
    const admit = (): void => {
      waiting.delete(admit)
      timer.cancel()
      resolve()
    }
    const timer = this.#runtime.timers.after(WAIT_MAX_MS, () => {
      waiting.delete(admit)
      reject(busy())
    })
    waiting.add(admit)
    await promise
  }

  /** Drops the producers that have been idle for too long, and the pools that are unused. */
  #sweep(): void {
    const nowMs = this.#runtime.clock.monotonic()
    if (nowMs - this.#sweptAtMs < IDLE_MAX_MS / 2) return
    this.#sweptAtMs = nowMs
    for (const [principal, pool] of this.#pools) {
      pool.idle = pool.idle.filter(({ sinceMs }) => nowMs - sinceMs < IDLE_MAX_MS)
      if (pool.idle.length === 0 && pool.busyCount === 0) this.#pools.delete(principal)
    }
  }
}
