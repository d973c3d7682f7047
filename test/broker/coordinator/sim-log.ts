/**
 * A simulated replicated log for a shard, on virtual time.
 *
 * Fault model: commits are delayed but ordered. A write may be rolled back before it commits (a full disk). A leader may be deposed
 * unnoticed and keep writing records that never commit. The next leader has all committed records and any part of the uncommitted ones.
 */
import type { EncodedRecord, ShardLog } from '../../../broker/coordinator/shard-log.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import { between, type Chance } from '../../support/random.ts'
import type { VirtualTime } from '../../sim/virtual-time.ts'

interface Waiter {
  readonly offset: number
  readonly reached: (error: TidemarkError | undefined) => void
}

/** The initial log of a new leader. */
export interface LogSuccession {
  readonly batches: readonly (readonly EncodedRecord[])[]
  /** The number of committed batches. */
  readonly committedCount: number
}

export class SimLog implements ShardLog {
  readonly #time: VirtualTime
  readonly #chance: Chance
  readonly #batches: (readonly EncodedRecord[])[]
  #committedCount: number
  #waiters: Waiter[] = []
  #isDeposed = false
  /** Whether this log still belongs to the real leader. Cleared as soon as another node may lead. */
  #isLeading = true
  /** Enables an injected bug that the simulation must detect: the log reports a write as committed before it is. */
  readonly #isHasty: boolean

  constructor(time: VirtualTime, chance: Chance, { batches, committedCount }: LogSuccession, isHasty: boolean) {
    this.#time = time
    this.#chance = chance
    this.#batches = [...batches]
    this.#committedCount = committedCount
    this.#isHasty = isHasty
    this.#commitLater()
  }

  get length(): number {
    return this.#batches.length
  }

  append(records: readonly EncodedRecord[]): number {
    if (this.#isDeposed) throw new TidemarkError('NOT_LEADER')
    this.#batches.push(records)
    this.#commitLater()
    return this.#batches.length
  }

  whenCommitted(offset: number, reached: Waiter['reached']): void {
    if (this.#isHasty || offset <= this.#committedCount) reached(undefined)
    else if (this.#isDeposed) reached(new TidemarkError('NOT_LEADER'))
    else this.#waiters.push({ offset, reached })
  }

  async replay(apply: (key: Buffer | null, value: Buffer | null) => void, isOver: () => boolean): Promise<number> {
    const end = this.#batches.length
    for (const { key, value } of this.#batches.flat()) apply(key, value)
    await new Promise<void>((resolve) => this.#time.after(between(this.#chance, 1, 50), resolve))
    while (!isOver() && !(await new Promise<boolean>((resolve) => this.whenCommitted(end, (error) => resolve(error === undefined))))) {
      if (this.#batches.length < end) throw new TidemarkError('STORAGE_FAILED')
    }
    return end
  }

  /** Simulates a failover without notifying this leader, and returns the next leader's log. It may lack some or all uncommitted batches. */
  succeed(): LogSuccession {
    this.#isLeading = false
    const uncommitted = this.#batches.length - this.#committedCount
    const kept = this.#committedCount + Math.floor(this.#chance() * (uncommitted + 1))
    return { batches: this.#batches.slice(0, kept), committedCount: this.#committedCount }
  }

  /** Notifies this log that it is no longer the leader. */
  depose(): void {
    this.#isDeposed = true
    this.#reject(() => true, new TidemarkError('NOT_LEADER'))
  }

  /** Simulates a full disk by rolling back uncommitted batches. Returns false if there are none. */
  takeBack(): boolean {
    if (!this.#isLeading || this.#batches.length === this.#committedCount) return false
    this.#batches.length = this.#committedCount
    this.#reject(({ offset }) => offset > this.#committedCount, new TidemarkError('DISK_FULL'))
    return true
  }

  /** Times out the pending writes with an unknown outcome. */
  timeOut(): void {
    this.#reject(() => true, new TidemarkError('REQUEST_TIMED_OUT'))
  }

  #commitLater(): void {
    const count = this.#batches.length
    const last = this.#batches.at(-1)
    this.#time.after(between(this.#chance, 1, this.#chance() < 0.05 ? 3000 : 30), () => {
      // Skip the commit if leadership was lost, the batch was rolled back in the meantime, or the batch is already committed.
      if (!this.#isLeading || this.#batches[count - 1] !== last || count <= this.#committedCount) return
      this.#committedCount = count
      const done = this.#waiters.filter(({ offset }) => offset <= count)
      this.#waiters = this.#waiters.filter(({ offset }) => offset > count)
      for (const { reached } of done) reached(undefined)
    })
  }

  #reject(which: (waiter: Waiter) => boolean, error: TidemarkError): void {
    const rejected = this.#waiters.filter(which)
    this.#waiters = this.#waiters.filter((waiter) => !which(waiter))
    for (const { reached } of rejected) reached(error)
  }
}
