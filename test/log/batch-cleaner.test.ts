import { describe, expect, it } from 'vitest'
import { cleanBatch, type CleaningRules } from '../../log/compaction/batch-cleaner.ts'
import { CompactionPace } from '../../log/compaction/compaction-pace.ts'
import { KeyOffsets } from '../../log/compaction/key-offsets.ts'
import { AT, patchBatch, readAttributes, updateChecksum } from '../../protocol/records/batch-header.ts'
import { readRecords } from '../../protocol/records/batch-reader.ts'
import { readDeleteHorizon } from '../../protocol/records/batch-rewrite.ts'
import { buildMarker, readMarker } from '../../protocol/records/control-batch.ts'
import { type KeyedRecord, keyedBatch } from './compaction-support.ts'
import { createWorld, NOW } from './support.ts'

const { runtime } = createWorld()

function rulesOf(newest: Readonly<Record<string, number>>, changes: Partial<CleaningRules> = {}): CleaningRules {
  const keys = new KeyOffsets(100, 1 << 20, runtime.random)
  for (const [key, offset] of Object.entries(newest).sort(([, a], [, b]) => a - b)) keys.put(Buffer.from(key), 0, key.length, offset)
  return {
    keys,
    endOffset: 1000,
    retainTombstonesFrom: 1000,
    nowMs: NOW,
    newHorizonMs: NOW + 500,
    deleteRetentionMs: 500,
    retainsMarkers: true,
    pace: new CompactionPace(runtime, 0),
    signal: new AbortController().signal,
    isNeeded: () => false,
    ...changes,
  }
}

const countsOf = () => ({ removedCount: 0, tombstonesUntilMs: 0, unreadableCount: 0, expiredBelow: 0, overdueBytes: 0, overdueBelow: 0 })

async function batchAt(offset: number, ...records: readonly KeyedRecord[]): Promise<Buffer> {
  const batch = await keyedBatch(records)
  patchBatch(batch, 0, offset, 1)
  return batch
}

describe('cleaning a batch', () => {
  it('returns the same batch if all records are kept, and nothing if none are', async () => {
    const batch = await batchAt(10, ['a', '1'], ['b', '1'])
    expect(await cleanBatch(batch, rulesOf({ a: 10, c: 40 }), countsOf())).toBe(batch)
    const counts = countsOf()
    expect(await cleanBatch(batch, rulesOf({ a: 12, b: 13 }), counts)).toBeUndefined()
    expect(counts.removedCount).toBe(2)
    expect(await cleanBatch(batch, rulesOf({ a: 12, b: 13 }, { isNeeded: () => true }), countsOf())).toHaveLength(61)
  })

  it('removes nothing at or beyond the end offset, and sets no delete horizon there', async () => {
    const batch = await batchAt(10, ['a', '1'], ['b', '1'], ['a', null])
    const cleaned = (await cleanBatch(batch, rulesOf({ a: 11 }, { endOffset: 12 }), countsOf())) as Buffer
    expect((await readRecords(cleaned)).map(({ offset }) => offset)).toEqual([11, 12])
    expect(readDeleteHorizon(cleaned)).toBeUndefined()
    const later = (await cleanBatch(cleaned, rulesOf({ a: 12 }, { endOffset: 13 }), countsOf())) as Buffer
    expect(readDeleteHorizon(later)).toBe(NOW + 500)
    expect((await readRecords(later)).map(({ timestampMs }) => timestampMs)).toEqual([NOW + 1, NOW + 2])
  })

  it('keeps a marker until its delete horizon', async () => {
    const [marker, counts] = [{ producerId: 1, epoch: 2, number: 3, committed: true }, countsOf()]
    const marked = (await cleanBatch(buildMarker(marker, NOW - 9000), rulesOf({}), counts)) as Buffer
    expect([readMarker(marked), counts.tombstonesUntilMs]).toEqual([marker, NOW + 500])
    expect(await cleanBatch(marked, rulesOf({}, { nowMs: NOW + 499 }), counts)).toBe(marked)
    expect(await cleanBatch(marked, rulesOf({}, { nowMs: NOW + 500, isNeeded: () => true }), counts)).toBe(marked)
    expect(await cleanBatch(marked, rulesOf({}, { nowMs: NOW + 500 }), counts)).toBeUndefined()
  })

  it('sets the delete horizon for tombstones, and removes them once it is reached', async () => {
    const batch = await batchAt(10, ['a', null], ['b', '1'])
    const counts = countsOf()
    const marked = (await cleanBatch(batch, rulesOf({}), counts)) as Buffer
    expect(counts).toEqual({
      removedCount: 0,
      tombstonesUntilMs: NOW + 500,
      unreadableCount: 0,
      expiredBelow: 0,
      overdueBytes: 0,
      overdueBelow: 0,
    })
    expect(await cleanBatch(marked, rulesOf({}, { nowMs: NOW + 499 }), counts)).toBe(marked)
    const cleaned = (await cleanBatch(marked, rulesOf({}, { nowMs: NOW + 500 }), counts)) as Buffer
    expect((await readRecords(cleaned)).map(({ offset, timestampMs }) => [offset, timestampMs])).toEqual([[11, NOW + 1]])
  })

  it('keeps tombstones that some replica lacks, and checks again later', async () => {
    const batch = await batchAt(10, ['a', null], ['b', '1'], ['c', null])
    const marked = (await cleanBatch(batch, rulesOf({}), countsOf())) as Buffer
    const counts = countsOf()
    const cleaned = (await cleanBatch(marked, rulesOf({}, { nowMs: NOW + 500, retainTombstonesFrom: 12 }), counts)) as Buffer
    expect((await readRecords(cleaned)).map(({ offset }) => offset)).toEqual([11, 12])
    expect(counts.tombstonesUntilMs).toBe(NOW + 500 + 60_000)
  })

  it.each([
    ['gzip', 100, false],
    ['zstd', 100, false],
    ['gzip', 300_000, true],
    ['zstd', 300_000, true],
  ] as const)('rewrites a %s batch with a value of %i bytes (waits for the thread pool: %s)', async (compression, size, waits) => {
    const value = 'x'.repeat(size)
    const records = ['a', 'b'].map((key): KeyedRecord => [key, value])
    const batch = await keyedBatch(records, { compression })
    let hasYielded = false
    // Detects whether `cleanBatch` waits for the thread pool. This callback runs after all pending promise callbacks, but before any thread
    // pool result.
    process.nextTick(() => {
      hasYielded = true
    })
    const cleaned = (await cleanBatch(batch, rulesOf({ a: 5 }), countsOf())) as Buffer
    expect(hasYielded).toBe(waits)
    expect((await readRecords(cleaned)).map((record) => [record.offset, String(record.value)])).toEqual([[1, value]])
  })

  it('keeps undecodable batches, and unknown control batches only while they are needed', async () => {
    const lies = await batchAt(10, ['a', '1'])
    lies.writeInt16BE(readAttributes(lies) | 3, AT.attributes)
    updateChecksum(lies, 0)
    const counts = countsOf()
    expect(await cleanBatch(lies, rulesOf({ a: 90 }), counts)).toBe(lies)
    expect(counts.unreadableCount).toBe(1)
    const control = await batchAt(10, ['a', '1'])
    control.writeInt16BE(0x20, AT.attributes)
    updateChecksum(control, 0)
    expect(await cleanBatch(control, rulesOf({ a: 90 }, { isNeeded: () => true }), countsOf())).toBe(control)
    expect(await cleanBatch(control, rulesOf({ a: 90 }), countsOf())).toBeUndefined()
  })
})
