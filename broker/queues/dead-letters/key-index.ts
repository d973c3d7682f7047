/**
 * An index of the newest offset of each key in a compacted partition that this node leads. A redrive uses it to detect that a dead letter
 * has been superseded by a newer record with the same key.
 *
 * An index reads the log once and then follows new records, so a redrive costs one pass over the log instead of one per dead letter. To
 * bound its memory, an index holds only the keys of a range of offsets, its *window*. Records after the window only update those keys. A
 * dead letter whose original is outside the window needs a new index.
 *
 * In a partition with transactions, an index ends at the last stable offset, because a later record may still be aborted.
 */
import { KeyOffsets } from '../../../log/compaction/key-offsets.ts'
import { redrivenFor } from '../../../protocol/jobs/dead-letters.ts'
import { readLastOffset } from '../../../protocol/records/batch-header.ts'
import { countOffsets, stepBack } from '../../../protocol/records/offset-gaps.ts'
import type { Runtime, Timer } from '../../../runtime/runtime.ts'
import { nextTurn } from '../../../runtime/turns.ts'
import type { ReadMemory } from '../../limits/read-memory.ts'
import { READ_STEP_BYTES } from '../../partitions/log-reads.ts'
import type { Partition } from '../../partitions/partition.ts'
import { decodablePortions, readLocalBatches } from '../../records/read-batches.ts'

/** The maximum number of keys in one index. Each takes 30 bytes. */
const WINDOW_KEYS = 500_000

/** The memory budget for all indexes of a node. The least recently used are dropped first. */
const MEMORY_BYTES = 64 * 1024 * 1024

/** How many full indexes fit into `MEMORY_BYTES`. */
export const WINDOWS_MAX = 4

/**
 * An index that is still being built cannot be evicted within this time of its last use. Otherwise two indexes could keep evicting each
 * other, and neither would finish.
 */
const BUILDING_MS = 5000

/** An index is dropped after being unused for this time. The check runs at the same interval, so it can take twice as long. */
const IDLE_MS = 10 * 60_000

type IndexRuntime = Pick<Runtime, 'clock' | 'timers' | 'random'> & { readonly readMemory: ReadMemory }

export class KeyIndex {
  readonly #runtime: IndexRuntime
  readonly #partition: Partition
  readonly #leaderEpoch: number
  readonly #keys: KeyOffsets
  readonly #from: number
  /** The end of the indexed range: the offset of the first record whose key did not fit into the index. */
  #windowEnd = Number.POSITIVE_INFINITY
  #next: number
  #isBuilt = false

  /**
   * Creates an index whose range includes `offset`. The range starts before `offset`, because dead letters are only roughly in the order of
   * their original records.
   */
  constructor(runtime: IndexRuntime, partition: Partition, offset: number, windowKeys: number) {
    this.#runtime = runtime
    this.#partition = partition
    this.#leaderEpoch = partition.leaderEpoch
    this.#from = Math.max(0, stepBack(partition.gaps, offset, Math.floor(windowKeys / 2)))
    this.#next = this.#from
    const keyCount = Math.min(windowKeys, countOffsets(partition.gaps, this.#from, partition.log.logEndOffset) + 1000)
    this.#keys = new KeyOffsets(keyCount, Number.POSITIVE_INFINITY, runtime.random)
  }

  get memoryBytes(): number {
    return this.#keys.memoryBytes
  }

  /** Whether the index has reached the end of the log at least once. */
  get isBuilt(): boolean {
    return this.#isBuilt
  }

  /** Whether the index has reached the log end offset or, in a partition with transactions, the last stable offset. */
  get isCurrent(): boolean {
    return this.#next >= this.#endOffset
  }

  /** The first offset that has not been indexed. */
  get nextOffset(): number {
    return this.#next
  }

  get #endOffset(): number {
    const { log, stableOffset } = this.#partition
    return log.transactions === undefined ? log.logEndOffset : stableOffset
  }

  /** Whether `offset` is in the indexed range. Always false after a leader change, which may have truncated the log. */
  covers(offset: number): boolean {
    return offset >= this.#from && offset < this.#windowEnd && this.#partition.leaderEpoch === this.#leaderEpoch
  }

  newestOf(key: Buffer): number {
    return this.#keys.newestOf(key, 0, key.length)
  }

  /**
   * Indexes the records up to the end of the log. Returns false if `deadlineMs` (monotonic) passes first; the next call then continues from
   * there.
   */
  async catchUp(deadlineMs: number): Promise<boolean> {
    const { clock, timers } = this.#runtime
    const { records: log } = this.#partition
    while (!this.isCurrent) {
      if (clock.monotonic() > deadlineMs) return false
      const from = Math.max(this.#next, log.logStartOffset)
      const { stableOffset } = this.#partition
      const batches = await readLocalBatches(this.#partition, from, READ_STEP_BYTES, this.#endOffset)
      for (const batch of batches) await this.#add(batch)
      // Compaction has removed the rest of the committed records.
      if (batches.length === 0) this.#next = Math.max(this.#next, from, stableOffset)
      if (!this.isCurrent) await nextTurn(timers)
    }
    this.#isBuilt = true
    return true
  }

  async #add(batch: Buffer): Promise<void> {
    for await (const records of decodablePortions(this.#runtime.readMemory, batch, { from: this.#next })) {
      for (const record of records) {
        const { key, offset } = record
        // Skip records without a key, and records that a concurrent call has already indexed.
        if (key === null || offset < this.#next) continue
        // A copy for one group does not supersede its original, whose letters in other groups still need their own copies.
        const isRepeat = redrivenFor(record) !== undefined && this.newestOf(key) >= 0
        if (!isRepeat && !this.#keys.put(key, 0, key.length, offset)) this.#windowEnd = Math.min(this.#windowEnd, offset)
        this.#next = offset + 1
      }
    }
    this.#next = Math.max(this.#next, readLastOffset(batch) + 1)
  }
}

interface UsedIndex {
  readonly index: KeyIndex
  readonly usedMs: number
}

export class KeyIndexes {
  readonly #runtime: IndexRuntime
  readonly #windowKeys: number
  /** The index of each partition, least recently used first. */
  readonly #indexes = new Map<Partition, UsedIndex>()
  /** The timer that drops idle indexes. It runs only while there are indexes. */
  #sweep: Timer | undefined

  constructor(runtime: IndexRuntime, windowKeys: number = WINDOW_KEYS) {
    this.#runtime = runtime
    this.#windowKeys = windowKeys
  }

  /**
   * Returns an index whose range includes `offset`. The index may not have reached the end of the log yet. Returns undefined if a new index
   * is needed but cannot be created now, because other indexes are still being built.
   */
  covering(partition: Partition, offset: number): KeyIndex | undefined {
    const nowMs = this.#runtime.clock.monotonic()
    const known = this.#indexes.get(partition)
    const isBusy = ({ index, usedMs }: UsedIndex): boolean => !index.isBuilt && nowMs - usedMs < BUILDING_MS
    if (known !== undefined && !known.index.covers(offset) && isBusy(known)) return undefined
    const index = known?.index.covers(offset) === true ? known.index : new KeyIndex(this.#runtime, partition, offset, this.#windowKeys)
    this.#indexes.delete(partition)
    let bytes = [...this.#indexes.values()].reduce((sum, other) => sum + other.index.memoryBytes, index.memoryBytes)
    for (const [other, used] of this.#indexes) {
      if (bytes <= MEMORY_BYTES || isBusy(used)) continue
      this.#indexes.delete(other)
      bytes -= used.index.memoryBytes
    }
    if (bytes > MEMORY_BYTES) return undefined
    this.#indexes.set(partition, { index, usedMs: nowMs })
    this.#sweep ??= this.#runtime.timers.every(IDLE_MS, () => this.#dropIdle())
    return index
  }

  clear(): void {
    this.#indexes.clear()
    this.#sweep?.cancel()
    this.#sweep = undefined
  }

  #dropIdle(): void {
    const nowMs = this.#runtime.clock.monotonic()
    for (const [partition, { usedMs }] of this.#indexes) if (nowMs - usedMs > IDLE_MS) this.#indexes.delete(partition)
    if (this.#indexes.size === 0) this.clear()
  }
}
