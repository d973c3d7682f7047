/** Detects a source that has replaced copied records without changing its leader epoch or topic id. */
import { readBaseOffset, readLastOffset, readProducerId, readRecordCount } from '../../protocol/records/batch-header.ts'
import { isPlaceholder } from '../partitions/gap-batches.ts'
import { readLog } from '../partitions/log-reads.ts'
import type { Partition } from '../partitions/partition.ts'
import { readSourceBatches } from './batches.ts'
import { firstDifference } from './compare.ts'
import { mayHaveLocalId, replaceProducerId } from './producer-id.ts'
import { type FetchedPartition, type SourceBroker, sourceError, type SourcePartition } from './source.ts'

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
  return (await firstDifference([withProducerOf(ours[0], theirs)], ours, true)) !== undefined
}

/** Gives the source's batch the id of the local one, unless their producers differ. A restore removes those of a compacted log. */
function withProducerOf(ours: Buffer | undefined, theirs: Buffer): Buffer {
  const [sourceId, localId] = [readProducerId(theirs), ours === undefined ? -1 : readProducerId(ours)]
  const copy = Buffer.from(theirs)
  replaceProducerId(copy, sourceId < 0 || localId < 0 || mayHaveLocalId(sourceId, localId) ? localId : -1)
  return copy
}

async function searchBackwards(range: CopiedRange, startOffset: number): Promise<Buffer | undefined> {
  let found: Buffer | undefined
  for (let end = range.localEnd - 1, span = WIDENING; found === undefined && end > startOffset; end -= span, span *= WIDENING) {
    for (let offset = Math.max(startOffset, end - span); offset < end;) {
      const { batches } = await fetchPage(range, offset)
      found = lastBelow(batches, end) ?? found
      offset = readLastOffset(batches.at(-1) as Buffer) + 1
    }
  }
  return found
}

/** Returns at least one batch. */
export async function fetchPage(
  range: CopiedRange,
  offset: number,
  isReadCommitted = false,
): Promise<Pick<FetchedPartition, 'aborted'> & { readonly batches: Buffer[] }> {
  for (;;) {
    const { partitions, throttleMs } = await range.connection.fetch([{ ...range, offset }], { ...PAGE, isReadCommitted })
    if (throttleMs > 0) await range.wait(throttleMs)
    const [page] = partitions
    if (page === undefined) continue
    const batches = readSourceBatches(page.records).filter((batch) => readLastOffset(batch) >= offset)
    if (batches.length === 0) throw sourceError(`cannot fetch offset ${offset} again: the source returned ${page.error ?? 'no records'}`)
    return { ...page, batches }
  }
}

function lastBelow(batches: readonly Buffer[], endOffset: number): Buffer | undefined {
  return batches.findLast((batch) => readBaseOffset(batch) < endOffset && readRecordCount(batch) > 0 && !isPlaceholder(batch))
}
