/** Applications with hundreds of consumers or partitions in one client. */
import { afterEach, beforeEach, describe, expect, it } from 'vitest'
import type { Tidemark } from '../../../client/index.ts'
import { metricOf } from '../../faults/support.ts'
import { startTidemark, type TestTidemark } from '../../../testing/index.ts'

const PARTITIONS = 1200

let node: TestTidemark
let tm: Tidemark

beforeEach(async () => {
  node = await startTidemark()
  tm = await node.connect()
})

afterEach(() => node.close())

describe('one client', () => {
  it('delivers a record to every consumer when there are more consumers than streams per connection', async () => {
    await tm.admin.createTopic('t', { partitions: 1 })
    const firstOf = async (): Promise<unknown> => {
      for await (const { value } of tm.consumer('t', { start: 'earliest' })) return String(value)
      return undefined
    }
    const received = Promise.all(Array.from({ length: 300 }, firstOf))
    await tm.producer().send('t', { value: 'for all' })
    expect(new Set(await received)).toEqual(new Set(['for all']))
  })

  it('does not leak connections as consumers open and close', async () => {
    await tm.admin.createTopic('t', { partitions: 1 })
    await tm.producer().send('t', { value: 'for all' })
    for await (const _ of tm.consumer('t', { start: 'earliest' })) break
    const before = await metricOf(node.address, 'tidemark_node_connections')
    for (let round = 0; round < 250; round++) for await (const _ of tm.consumer('t', { start: 'earliest' })) break
    // Poll, because the node notices slightly later that the last consumer has closed its connection.
    await expect.poll(() => metricOf(node.address, 'tidemark_node_connections')).toBeLessThanOrEqual(before)
  })

  it('keeps working after fetch responses that were never read', async () => {
    await tm.admin.createTopic('t', { partitions: 1 })
    for (let n = 0; n < 16; n++) await tm.producer().send('t', { value: Buffer.alloc(900_000, n) })
    for (let round = 0; round < 60; round++) for await (const _ of tm.consumer('t', { start: 'earliest' })) break
    await expect.poll(() => metricOf(node.address, 'tidemark_fetch_unsent_bytes')).toBe(0)
  })

  it('receives records from every partition when there are more partitions than requests allowed per stream', async () => {
    await tm.admin.createTopic('t', { partitions: PARTITIONS, durability: 'replicated' })
    // The value is larger than a partition's share of the prefetch buffer. Each partition is therefore fetched in a separate request once
    // its record is consumed.
    const value = Buffer.alloc(2000)
    const toEach = Array.from({ length: PARTITIONS }, (_, partition) => ({ value, partition }))
    const messages = tm.consumer('t', { start: 'earliest', prefetchBytes: '1MiB', maxWait: '1h' })[Symbol.asyncIterator]()
    for (const records of [toEach, toEach.filter(({ partition }) => partition % 20 === 0)]) {
      await tm.producer().send('t', records)
      const seen = new Set<number>()
      while (seen.size < records.length) seen.add((await messages.next()).value?.partition ?? -1)
    }
    await messages.return?.(undefined)
    // If the client exceeded the stream's limit of open requests, this test would time out: the node reads the extra request only when a
    // long poll ends.
  })
})
