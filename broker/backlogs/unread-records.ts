/** Counts the committed records that a group has not read in a partition with transactions. Reads each batch once, and only its header. */
import { countOffsets } from '../../protocol/records/offset-gaps.ts'
import { readLastOffset, readRecordCount } from '../../protocol/records/batch-header.ts'
import { readPartition } from '../partitions/log-reads.ts'
import type { Partition } from '../partitions/partition.ts'
import type { OffsetLookups } from '../records/offset-lookups.ts'
import { OffsetSet } from '../records/offset-set.ts'

/** Writes wait for a new leader's first measurement, so a long backlog is read in several. */
const READS_MAX = 64

export class UnreadRecords {
  /** The records among the offsets `[#from, #upTo)`. */
  #offsets = new OffsetSet()
  #from = 0
  #upTo = 0

  /** Offsets that were not read yet all count. So do archived ones, to avoid downloads. Only one call may be in progress. */
  async count(partition: Partition, position: number, endOffset: number, limit: number, lookups: OffsetLookups): Promise<number> {
    const { log, records, gaps } = partition
    const from = Math.max(position, log.logStartOffset)
    if (from < this.#from) [this.#offsets, this.#upTo] = [new OffsetSet(), from]
    this.#offsets.removeBelow(from)
    this.#from = from
    this.#upTo = Math.max(this.#upTo, from)
    // Far beyond the limit, the exact number changes nothing.
    for (let reads = 0; reads < READS_MAX && this.#upTo < endOffset && this.#offsets.size < 2 * limit; reads++) {
      const batches = await lookups.runLimited(() => readPartition(partition, Math.max(this.#upTo, log.logStartOffset), endOffset))
      if (batches.length === 0) this.#upTo = endOffset
      for (const batch of batches) {
        const upTo = readLastOffset(batch) + 1
        // If compaction has thinned out the batch, this assumes that its last records remain.
        for (let offset = upTo - readRecordCount(batch); offset < upTo; offset++) this.#offsets.add(offset)
        this.#upTo = upTo
      }
    }
    const archivedCount = countOffsets(gaps, Math.max(position, records.logStartOffset), from)
    return archivedCount + this.#offsets.size + countOffsets(gaps, this.#upTo, endOffset)
  }
}
