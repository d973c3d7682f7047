/** Lookups in a log with a gap of which the partition knows nothing, such as one that is only in the archive. */
import { expect, it } from 'vitest'
import { type LogView, TransactionalLookups } from '../../../broker/records/transactional-lookups.ts'
import { BatchBuilder } from '../../../protocol/records/batch-builder.ts'
import { patchBatch } from '../../../protocol/records/batch-header.ts'

const GAP = 3e13
const READS_MAX = 300

function batchAt(offset: number): Buffer {
  const builder = new BatchBuilder()
  builder.append(null, Buffer.from('value'), 0)
  const batch = builder.buildSync()
  patchBatch(batch, 0, offset, 0)
  return batch
}

it('finds the last records across gaps in a few reads', async () => {
  const offsets = [0, 1, 1e9, GAP, GAP + 1, 2 * GAP]
  const lookups = new TransactionalLookups({} as never, (lookUp) => lookUp())
  for (const [at, expected] of offsets.entries()) {
    let readCount = 0
    const read = async (offset: number): Promise<Buffer[]> => {
      expect(++readCount).toBeLessThan(READS_MAX)
      return offsets
        .filter((one) => one >= offset)
        .slice(0, 1)
        .map(batchAt)
    }
    const partition = { records: { logStartOffset: 0, read, readCached: () => undefined } }
    const view = { partition, endOffset: 2 * GAP + 1, isUncommitted: false } as unknown as LogView
    expect(await lookups.startOfLast(view, offsets.length - at, view.endOffset)).toBe(expected)
  }
})
