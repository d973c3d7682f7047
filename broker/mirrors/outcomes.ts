/** Compares what read_committed consumers of a source and of its copy see. */
import {
  AT,
  isControl,
  isTransactional,
  readAttributes,
  readBaseOffset,
  readLastOffset,
  readProducerId,
  readRecordCount,
  TRANSACTIONAL_BIT,
  updateChecksum,
} from '../../protocol/records/batch-header.ts'
import { readMarker } from '../../protocol/records/control-batch.ts'
import { readSourceBatches } from './batches.ts'
import { firstDifference } from './compare.ts'
import type { FetchedPartition } from './source.ts'

export interface SourcePage {
  readonly batches: readonly Buffer[]
  /** The batches that the source has aborted. */
  readonly aborted: ReadonlySet<Buffer>
}

/** Reads a response, and applies its list of aborted transactions like Kafka's consumer. */
export function readPage({ records, aborted: listed = [] }: FetchedPartition): SourcePage {
  const page = { batches: readSourceBatches(records), aborted: new Set<Buffer>() }
  const pending = listed.toSorted((a, b) => b.firstOffset - a.firstOffset)
  const aborting = new Set<number>()
  for (const batch of page.batches) {
    if (!isTransactional(readAttributes(batch))) continue
    const producerId = readProducerId(batch)
    for (let next = pending.at(-1); next !== undefined && next.firstOffset <= readLastOffset(batch); next = pending.at(-1)) {
      aborting.add(next.producerId)
      pending.pop()
    }
    if (readMarker(batch)?.committed === false) aborting.delete(producerId)
    else if (aborting.has(producerId)) page.aborted.add(batch)
  }
  return page
}

/** The same range of offsets in one of the clusters. */
export interface Side {
  readonly batches: readonly Buffer[]
  isAborted(batch: Buffer): boolean
  /** A last stable offset that was read before the batches. Their outcome is known below it. */
  readonly stableOffset: number
  /** The first offset of a transaction that is open here, and must then be open in the other cluster too. */
  readonly openOffset: number | undefined
}

/**
 * Describes the first difference. Markers and producers are not compared, and aborted records equal absent ones, because a restore of
 * either cluster changes how a transaction is stored.
 */
export async function describeDifference(theirs: Side, ours: Side, mayBeCompacted: boolean): Promise<string | undefined> {
  const [left, right] = [theirs, ours].map(
    ({ batches }) => new Map(batches.filter(hasRecords).map((batch) => [readLastOffset(batch), batch])),
  ) as [Map<number, Buffer>, Map<number, Buffer>]
  for (const offset of new Set([...left.keys(), ...right.keys()])) {
    const [original, copy] = [left.get(offset), right.get(offset)]
    const [there, here] = [original && outcomeOf(theirs, original), copy && outcomeOf(ours, copy)]
    if (original && there && here && there !== here)
      return `the transaction at offset ${readBaseOffset(original)} is ${there} at the source, but ${here} in the copy`
    if (there === 'aborted' || here === 'aborted') for (const side of [left, right]) side.delete(offset)
  }
  const at = await firstDifference([...left.values()].map(withoutProducer), [...right.values()].map(withoutProducer), mayBeCompacted)
  return at === undefined ? undefined : `the batch at offset ${at} differs from the source`
}

/** Undefined if the outcome is not known yet. */
function outcomeOf({ isAborted, stableOffset, openOffset }: Side, batch: Buffer): 'committed' | 'aborted' | 'open' | undefined {
  if (readBaseOffset(batch) === openOffset && isTransactional(readAttributes(batch))) return 'open'
  if (readBaseOffset(batch) >= stableOffset) return undefined
  return isAborted(batch) ? 'aborted' : 'committed'
}

function hasRecords(batch: Buffer): boolean {
  return !isControl(readAttributes(batch)) && readRecordCount(batch) > 0
}

function withoutProducer(batch: Buffer): Buffer {
  const plain = Buffer.from(batch).fill(0xff, AT.producerId, AT.recordCount)
  plain.writeInt16BE(readAttributes(batch) & ~TRANSACTIONAL_BIT, AT.attributes)
  updateChecksum(plain, 0)
  return plain
}
