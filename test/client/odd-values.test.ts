/** Unusual but plausible arguments: fractional numbers, very long durations, duplicate partitions. */
import { afterEach, beforeEach, expect, it } from 'vitest'
import type { StartPosition, Tidemark } from '../../client/index.ts'
import { FakeBroker } from './fake-broker.ts'
import { batchOf, clientOf, codeOf } from './support.ts'

let broker: FakeBroker
let tm: Tidemark

beforeEach(async () => {
  broker = await FakeBroker.start()
  broker.createTopic('t', 2)
  broker.append('t', 1, await batchOf(['old'], 1000))
  broker.append('t', 1, await batchOf(['new'], 2000))
  tm = clientOf(broker)
})

afterEach(async () => {
  await tm.close()
  await broker[Symbol.asyncDispose]()
})

async function valuesFrom(start: StartPosition): Promise<string[]> {
  return (await Array.fromAsync(tm.consumer('t', { start, end: 'now' }))).map(({ value }) => String(value))
}

it('a timestamp may be fractional or before 1970, but must be finite', async () => {
  expect(await valuesFrom({ at: 1000.5 })).toEqual(['new'])
  expect(await valuesFrom({ at: 999.5 })).toEqual(['old', 'new'])
  expect(await valuesFrom({ at: -1.5 })).toEqual(['old', 'new'])
  expect(await valuesFrom({ at: new Date(1500) })).toEqual(['new'])
  expect(await tm.admin.offsetsForTimestamp('t', 1000.5, { partitions: [1] })).toEqual([{ partition: 1, offset: 1n }])
  for (const at of [Number.NaN, Number.POSITIVE_INFINITY, new Date('no date')])
    expect(await codeOf(valuesFrom({ at }))).toBe('INVALID_TIMESTAMP')
})

it('a count of records, partitions or replicas must be an integer', async () => {
  for (const last of [1.5, -1, Number.NaN]) expect(await codeOf(valuesFrom({ last }))).toBe('USAGE')
  expect(await codeOf(tm.admin.groups.resetOffsets('g', { shift: 1.5 }))).toBe('USAGE')
  for (const partitions of [0, 1.5, Number.NaN, 1e10]) {
    expect(await codeOf(tm.admin.createTopic('new', { partitions }))).toBe('INVALID_PARTITIONS')
    expect(await codeOf(tm.admin.growTopic('t', partitions))).toBe('INVALID_PARTITIONS')
  }
  expect(await codeOf(tm.admin.createTopic('new', { replicas: 1.5 }))).toBe('INVALID_REPLICATION_FACTOR')
})

it('accepts very long durations and very large sizes', async () => {
  await tm.producer({ requestTimeout: '100d', deliveryTimeout: '100d' }).send('t', { value: 'x', partition: 0 })
  const endless = { maxWait: '100d', fetchBytes: '1TB', prefetchBytes: '1TB', minBytes: '1TB', stallTimeout: '100d' }
  expect(await Array.fromAsync(tm.consumer('t', { start: 'earliest', end: 'now', ...endless }))).toHaveLength(3)
})

it('a partition that is listed twice is read once', async () => {
  expect(await Array.fromAsync(tm.consumer('t', { start: 'earliest', end: 'now', partitions: [1, 1] }))).toHaveLength(2)
})

it('a record with an undefined value is rejected, because only null is a tombstone', async () => {
  const table = new Map<string, string>()
  const missing = { key: 'k', value: table.get('k') }
  await expect(tm.producer().send('t', missing as { value: string })).rejects.toThrow('a record for t has no value; use null')
  await tm.producer().send('t', { key: 'k', value: null })
})

it('an invalid option value is rejected with a suggestion or the list of valid values', async () => {
  const wrong = (options: object) => async () => tm.consumer('t', { start: 'earliest', ...options } as never)
  await expect(wrong({ start: 'erliest' })).rejects.toThrow('start is "erliest"; did you mean earliest?')
  await expect(wrong({ onOutOfRange: 'begin' })).rejects.toThrow('onOutOfRange is "begin"; expected error or earliest or latest')
  await expect(wrong({ onDecodeError: 'Skip' })).rejects.toThrow('did you mean skip?')
  await expect(wrong({ group: 'g', delivery: 'at_most_once' })).rejects.toThrow('did you mean at-most-once?')
  await expect(wrong({ group: 'g', commit: 'handeld' })).rejects.toThrow('did you mean handled?')
  const run = tm.consumer('t', { start: 'earliest', end: 'now' }).run(() => {}, { concurrency: 4 } as object)
  expect(await codeOf(run)).toBe('USAGE')
})
