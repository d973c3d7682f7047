/** The values that the Avro and JSON Schema codecs accept and return. */
import { expect, it } from 'vitest'
import { JsonNumber, topic } from '../../../client/index.ts'
import { avro, jsonSchema } from '../../../client/schemas/index.ts'
import { startTidemark } from '../../../testing/index.ts'
import { valuesOf } from './codec-support.ts'

const LONG_MAX = 2n ** 63n - 1n
const failure = (problem: string) => ({ code: 'SERIALIZATION_FAILED', message: expect.stringContaining(problem) })

it('preserves Avro longs, and refuses a number that may already be rounded', async () => {
  await using node = await startTidemark()
  const tm = await node.connect()
  const Ids = topic('ids', { value: avro<number | bigint>('long') })
  await tm.admin.createTopic(Ids, { partitions: 1 })
  await tm.producer().send(Ids, [{ value: 1 }, { value: LONG_MAX }])
  await expect(tm.producer().send(Ids, { value: 2 ** 60 })).rejects.toMatchObject(failure('expected long'))
  expect(await valuesOf(tm, Ids)).toEqual([1, LONG_MAX])
  expect(await valuesOf(tm, topic('ids', { value: avro('long', { longs: 'bigint' }) }))).toEqual([1n, LONG_MAX])
})

it('preserves JSON numbers, and validates on produce and consume', async () => {
  await using node = await startTidemark()
  const tm = await node.connect()
  const Orders = topic('orders', {
    value: jsonSchema({ properties: { id: { type: 'integer' }, prices: { items: { multipleOf: 0.01 } } } }),
  })
  await tm.admin.createTopic(Orders, { partitions: 1 })
  const value = { id: LONG_MAX, prices: [19.99], rate: new JsonNumber('0.1234567890123456789') }
  await tm.producer().send(Orders, { value })
  const invalid = tm.producer().send(Orders, { value: { prices: [1, 0.001] } })
  await expect(invalid).rejects.toMatchObject(failure('$.prices[1]: must be a multiple of 0.01'))
  for (const lossy of [new Map([['a', 1]]), new Set([1]), Promise.resolve(1), 2 ** 60])
    await expect(tm.producer().send(Orders, { value: { lossy } })).rejects.toMatchObject(failure('"lossy"'))
  expect(await valuesOf(tm, Orders)).toEqual([value])
  await expect(valuesOf(tm, topic('orders', { value: jsonSchema({ required: ['name'] }) }))).rejects.toMatchObject(failure('$.name:'))
})
