import { expect, it } from 'vitest'
import { stepAt } from '../../log/segments/batch-walk.ts'
import { batchOf } from './support.ts'

it('a batch length that exceeds the file is corruption, and no buffer is allocated for it', () => {
  const batch = batchOf(['a value'])
  const fileBytes = batch.length
  expect(stepAt(batch, 0, fileBytes, 0, true)).toEqual({ kind: 'batch', sizeBytes: fileBytes })
  batch.writeInt32BE(1024 * 1024, 8)
  expect(stepAt(batch, 0, fileBytes, 0, true)).toEqual({ kind: 'damaged', what: expect.stringContaining(`the file has ${fileBytes} left`) })
})
