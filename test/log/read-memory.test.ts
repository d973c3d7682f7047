import { expect, it } from 'vitest'
import { freeRead } from '../../log/read-memory.ts'
import { openDir, createWorld, configOf, put, TOPIC_ID } from './support.ts'

it('buffers read from files can be freed, and cached batches are never freed by a reader', async () => {
  const dir = await openDir(createWorld(), { tailCacheBytes: 2000 })
  const log = await dir.openLog({ topic: 't', topicId: TOPIC_ID, partition: 0, config: configOf() })
  for (let at = 0; at < 10; at++) await put(log, String(at).repeat(400))
  const copies: string[] = []
  for (const offset of [0, 0, 9, 9]) {
    const [batches] = await log.read(offset, 100, 10)
    if (batches === undefined) throw new Error('nothing was read')
    copies.push(batches.toString('latin1'))
    freeRead(batches.subarray(10))
    expect(batches.length === 0).toBe(offset === 0)
  }
  expect(copies[1]).toBe(copies[0])
  expect(copies[0]).toContain('0'.repeat(400))
  expect(copies[3]).toBe(copies[2])
  expect(copies[2]).toContain('9'.repeat(400))
})
