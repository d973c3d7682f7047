import { describe, expect, it } from 'vitest'
import { BatchBuffers } from '../../client/producer/batch-buffers.ts'
import { collectGarbage } from '../support/garbage.ts'

describe('the buffer pool', () => {
  it('limits the number and total size of the buffers that it retains', async () => {
    const buffers = new BatchBuffers()
    const many = Array.from({ length: 100 }, (): Buffer => Buffer.alloc(1000))
    for (const buffer of many) buffers.giveBack(buffer)
    expect(Array.from({ length: 100 }, () => buffers.take(1000)).filter((buffer) => many.includes(buffer))).toHaveLength(64)
    const large = Array.from({ length: 10 }, (): Buffer => Buffer.alloc(1024 * 1024))
    for (const buffer of large) buffers.giveBack(buffer)
    await collectGarbage()
    expect(Array.from({ length: 10 }, () => buffers.take(1024 * 1024)).filter((buffer) => large.includes(buffer))).toHaveLength(4)
  })

  it('gives each surplus buffer of a burst to one later batch of any producer', async () => {
    await collectGarbage()
    const [first, second] = [new BatchBuffers(), new BatchBuffers()]
    const takeFrom = (buffers: BatchBuffers) => Array.from({ length: 100 }, () => buffers.take(1024 * 1024))
    const burst = takeFrom(first)
    for (const buffer of burst) first.giveBack(buffer)
    const taken = [takeFrom(second), takeFrom(first)]
    expect(taken.map((all) => all.filter((buffer) => burst.includes(buffer)).length)).toEqual([64, 4])
    expect(new Set(taken.flat()).size).toBe(200)
  })

  it('discards buffers that no longer match the batch size', () => {
    const buffers = new BatchBuffers()
    for (const bytes of [1000, 100_000]) buffers.giveBack(Buffer.alloc(bytes))
    expect(buffers.take(10_000)).toHaveLength(10_000)
    expect(buffers.take(10_000)).toHaveLength(10_000)
  })
})
