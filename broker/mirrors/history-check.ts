/** Detects a source that has replaced copied records without changing its leader epoch or topic id. */
import { readBaseOffset, readLastOffset, readRecordCount } from '../../protocol/records/batch-header.ts'
import { readLog } from '../partitions/log-reads.ts'
import type { Partition } from '../partitions/partition.ts'
import { importBatches } from './batches.ts'
import { firstDifference } from './compare.ts'
import { type SourceBroker, sourceError, type SourcePartition } from './source.ts'

const PAGE = { maxBytes: 64 * 1024, maxWaitMs: 0 }

/** The factor by which each step of the backward search widens its range of offsets. */
const WIDENING = 8

export interface CopiedRange extends SourcePartition {
  readonly connection: SourceBroker
  /** The source's log start offset. */
  readonly startOffset: number
  readonly localEnd: number
  /** Waits while the source throttles the connection. */
  readonly wait: (delayMs: number) => Promise<void>
}

/**
 * Compares the last batch that the source still has of the copied range. If that one is unchanged, so are all earlier ones. `fetched` has
 * the batches from the last copied offset on, and includes it unless compaction has removed it.
 */
export async function isHistoryReplaced({ records, log }: Partition, range: CopiedRange, fetched: readonly Buffer[]): Promise<boolean> {
  const { localEnd } = range
  const theirs = lastBelow(fetched, localEnd) ?? (await searchBackwards(range, Math.max(range.startOffset, records.logStartOffset)))
  if (theirs === undefined) return false
  await log.flush()
  const ours = await readLog(records, Math.min(readLastOffset(theirs), localEnd - 1), localEnd, 1, 'uncommitted')
  return (await firstDifference([theirs], ours, true)) !== undefined
}

async function searchBackwards(range: CopiedRange, startOffset: number): Promise<Buffer | undefined> {
  let found: Buffer | undefined
  for (let end = range.localEnd - 1, span = WIDENING; found === undefined && end > startOffset; end -= span, span *= WIDENING) {
    for (let offset = Math.max(startOffset, end - span); offset < end;) {
      const batches = await fetchPage(range, offset)
      found = lastBelow(batches, end) ?? found
      offset = readLastOffset(batches.at(-1) as Buffer) + 1
    }
  }
  return found
}

/** Returns at least one batch. */
async function fetchPage(range: CopiedRange, offset: number): Promise<Buffer[]> {
  for (;;) {
    const { partitions, throttleMs } = await range.connection.fetch([{ ...range, offset }], PAGE)
    if (throttleMs > 0) await range.wait(throttleMs)
    const [page] = partitions
    if (page === undefined) continue
    const batches = importBatches(page.records).filter((batch) => readLastOffset(batch) >= offset)
    if (batches.length === 0) throw sourceError(`cannot fetch offset ${offset} again: the source returned ${page.error ?? 'no records'}`)
    return batches
  }
}

function lastBelow(batches: readonly Buffer[], endOffset: number): Buffer | undefined {
  return batches.findLast((batch) => readBaseOffset(batch) < endOffset && readRecordCount(batch) > 0)
}
