/**
 * Reports skipped records to the application's offset store. Handlers store an offset only for records that match the filter, so the stored
 * offset of a partition without matches would fall behind until retention deletes it.
 */
import type { TimeSlice } from '../time-slice.ts'
import type { PartitionState } from './partition-state.ts'
import type { GroupSettings } from './settings.ts'
import type { OffsetStore } from './types.ts'

export class StoreProgress {
  readonly #store: OffsetStore
  readonly #slice: TimeSlice
  readonly #failed: (error: unknown) => void
  readonly #savedOffsets = new WeakMap<PartitionState, number>()
  readonly #inFlight = new WeakMap<PartitionState, Promise<void>>()

  private constructor(store: OffsetStore, slice: TimeSlice, failed: (error: unknown) => void) {
    this.#store = store
    this.#slice = slice
    this.#failed = failed
  }

  /** Returns undefined unless the consumer has a filter and a store that implements `advance`. */
  static of({ filter, offsets }: GroupSettings, slice: TimeSlice, failed: (error: unknown) => void): StoreProgress | undefined {
    return filter === undefined || offsets?.advance === undefined ? undefined : new StoreProgress(offsets, slice, failed)
  }

  /** Saves the partition's progress, unless there is none or a call is in flight. Never rejects. */
  async save(assigned: PartitionState, isManual: boolean): Promise<void> {
    if (this.#slice.isSpent()) await this.#slice.next()
    const offset = assigned.endOfSkipped(isManual)
    if (offset <= (this.#savedOffsets.get(assigned) ?? 0) || assigned.state === 'over' || this.#inFlight.has(assigned)) return
    this.#savedOffsets.set(assigned, offset)
    const call = this.#advance(assigned, offset)
    this.#inFlight.set(assigned, call)
    await call
    this.#inFlight.delete(assigned)
  }

  /** Saves the final progress of a partition that is being released. */
  async flush(assigned: PartitionState, isManual: boolean): Promise<void> {
    await this.#inFlight.get(assigned)
    await this.save(assigned, isManual)
    // A periodic save may have started while this one waited for a time slice.
    await this.#inFlight.get(assigned)
  }

  async #advance(assigned: PartitionState, offset: number): Promise<void> {
    try {
      await this.#store.advance?.(assigned.storeView, BigInt(offset))
    } catch (error) {
      if (!assigned.signal.aborted) this.#failed(error)
    }
  }
}
