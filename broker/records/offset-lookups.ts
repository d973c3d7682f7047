/**
 * Looks up record offsets and timestamps in this node's logs. One scrape of `/metrics` requests the oldest record of every lagging queue
 * and group, so lookups have limited concurrency, decode no records, and share their results.
 */
import { LRUCache } from 'lru-cache'
import { freeRead } from '../../log/read-memory.ts'
import type { TimedOffset } from '../../log/segments/time-lookup.ts'
import { codecOf, readAttributes, readLastOffset } from '../../protocol/records/batch-header.ts'
import { scanBatch } from '../../protocol/records/record-scanner.ts'
import { isCompacted } from '../../protocol/settings/topic-config.ts'
import { Semaphore } from '../../runtime/semaphore.ts'
import type { ReadMemory } from '../limits/read-memory.ts'
import { readPartition } from '../partitions/log-reads.ts'
import type { Partition } from '../partitions/partition.ts'
import { TransactionalLookups } from './transactional-lookups.ts'

const CONCURRENT_MAX = 4
const RESULTS_MAX = 10_000

type Lookup = Promise<TimedOffset | undefined>

export class OffsetLookups {
  /** The lookups for partitions that have had transactions. */
  readonly transactional: TransactionalLookups
  readonly #memory: ReadMemory
  readonly #semaphore = new Semaphore(CONCURRENT_MAX)
  /**
   * Caches the lookups of `recordAt`, oldest first. It holds lookups in progress and completed ones whose result cannot change. Compacted
   * topics are not cached.
   */
  readonly #results = new LRUCache<string, Lookup>({ max: RESULTS_MAX })

  constructor(memory: ReadMemory) {
    this.#memory = memory
    this.transactional = new TransactionalLookups(memory, (lookUp) => this.runLimited(lookUp))
  }

  /** Runs a lookup that reads batches, within the concurrency limit. */
  async runLimited<Result>(lookUp: () => Promise<Result>): Promise<Result> {
    await this.#semaphore.acquire()
    try {
      return await lookUp()
    } finally {
      this.#semaphore.release()
    }
  }

  /** The first committed record at `offset` or after it. */
  async recordAt(partition: Partition, offset: number): Lookup {
    const from = Math.max(offset, partition.records.logStartOffset)
    if (from >= partition.stableOffset) return undefined
    if (isCompacted(partition.config)) return this.runLimited(() => this.#read(partition, from))
    const key = `${partition.topicId}/${partition.partition}/${partition.leaderEpoch}/${from}`
    const known = this.#results.get(key)
    if (known !== undefined) return known
    const read = (): Lookup => this.runLimited(() => this.#read(partition, from))
    // Most partitions of a replay wait at the start of a chunk. Downloading those for the lag would evict the chunks that are being read.
    const readArchived = async (timestampMs: number | undefined): Lookup =>
      timestampMs === undefined ? (partition.download(from)?.then(read) ?? read()) : { offset: from, timestampMs }
    const lookup = partition.indexedTimestamp(from)?.then(readArchived) ?? read()
    this.#results.set(key, lookup)
    let found: TimedOffset | undefined
    try {
      found = await lookup
      return found
    } finally {
      if (found === undefined) this.#results.delete(key)
    }
  }

  async #read(partition: Partition, from: number): Lookup {
    const { records: log, stableOffset } = partition
    let found: TimedOffset | undefined
    const select = (offset: number, timestampMs: number): 'skip' | 'stop' => {
      if (offset < from) return 'skip'
      found = { offset, timestampMs }
      return 'stop'
    }
    // Read batches until a record is found, because compaction may have removed every record of a batch.
    for (let next = from, isMissing = true; isMissing;) {
      next = Math.max(next, log.logStartOffset)
      const [batch] = next < stableOffset ? await readPartition(partition, next, stableOffset, 1) : []
      if (batch === undefined) break
      isMissing = await scanBatch(batch, { select }, this.#memory.scannerOptions)
      next = readLastOffset(batch) + 1
      // Free only an uncompressed batch. A decompressor on the thread pool may still be reading a compressed one.
      if (codecOf(readAttributes(batch)) === 0) freeRead(batch)
    }
    return found
  }
}
