/** The cache of the schema codecs, and the copies of values that wait for a schema. */
import { expect, it } from 'vitest'
import { LoadingCache } from '../../client/schemas/loading-cache.ts'
import { snapshot } from '../../client/schemas/snapshot.ts'

it('keeps the latest 1,000 entries, and still resolves the loads that it evicts', async () => {
  const cache = new LoadingCache(async (key: number) => key)
  const keys = Array.from({ length: 1500 }, (_, key) => key)
  expect(await Promise.all(keys.map(async (key) => cache.get(key)))).toEqual(keys)
  expect([cache.get(500), cache.get(499)]).toEqual([500, expect.any(Promise)])
})

it('copies buffers, classes and cycles, and keeps objects with private state usable', () => {
  class Line {
    sizes = [1n]
    self = this
  }
  const create = () => ({ bytes: Buffer.of(1), at: new Date(1), line: new Line(), url: new URL('http://localhost/') })
  const value = create()
  const copy = snapshot(value)
  value.bytes.fill(0)
  value.at.setTime(2)
  value.line.sizes.pop()
  expect(copy).toStrictEqual(create())
})
