import { expect, it } from 'vitest'
import { TailCache } from '../../log/tail-cache.ts'
import { batchOf } from './support.ts'

const MIB = 1024 * 1024

it.each([
  [16 * MIB, 4096],
  [128 * MIB, 8192],
])('a cache of %i bytes keeps the newest %i small batches, and all unwritten ones', (maxBytes, keptCount) => {
  const tail = new TailCache(maxBytes).createTail()
  const batch = batchOf(['x'])
  for (let offset = 0; offset < 30_000; offset++) tail.add(batch, offset)
  tail.setWritten(20_000)
  const oldest = 20_000 - keptCount
  expect(tail.read(oldest - 1, MIB, 30_000)).toBeUndefined()
  expect(tail.read(oldest, 16 * MIB, 30_000)).toHaveLength(30_000 - oldest)
})
