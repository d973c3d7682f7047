import { expect, it } from 'vitest'
import { Contents } from '../../../client/table/contents.ts'
import { KeyIndex } from '../../../client/table/key-index.ts'
import { fc } from '../../support/properties.ts'

interface Stored {
  readonly partition: number
  readonly id: string
  readonly timestampMs: number
  readonly value: number | null
}

const records = fc.array(
  fc.record({
    partition: fc.nat(2),
    id: fc.constantFrom('a', 'b', 'c', ''),
    timestampMs: fc.nat(3),
    value: fc.option(fc.nat(1000), { freq: 3 }),
  }),
  { maxLength: 40, size: 'max' },
)

function apply(contents: Contents, { partition, id, timestampMs, value }: Stored): boolean {
  return value === null ? contents.remove(id, partition) : contents.put(id, { partition, timestampMs, value, bytes: value })
}

function load(log: readonly Stored[]): Contents {
  const contents = new Contents('t', Number.POSITIVE_INFINITY, 1)
  for (const record of log) apply(contents, record)
  return contents
}

function stateOf(contents: Contents): unknown {
  return { size: contents.size, values: new Map(Array.from(contents.ids(), (id) => [id, contents.get(id)])) }
}

it('has the same contents for any interleaving of the partitions, before and after compaction and tombstone removal', async () => {
  const property = fc.property(records, (log) => {
    const compacted = log.filter(
      (record) => log.findLast(({ id, partition }) => id === record.id && partition === record.partition) === record,
    )
    const expected = stateOf(load(log))
    expect(stateOf(load(log.toSorted((a, b) => b.partition - a.partition)))).toEqual(expected)
    expect(stateOf(load(compacted))).toEqual(expected)
    expect(stateOf(load(compacted.filter(({ value }) => value !== null)))).toEqual(expected)
  })
  await fc.assert(property, { seed: 1, numRuns: 300 })
})

it('prefers the higher timestamp across partitions, then the higher partition, and the later offset within a partition', () => {
  const winner = (...log: (readonly [partition: number, timestampMs: number])[]): unknown =>
    load(log.map(([partition, timestampMs], value) => ({ id: 'k', partition, timestampMs, value }))).get('k')
  expect([winner([0, 9], [1, 5]), winner([1, 5], [0, 5]), winner([0, 9], [0, 5])]).toEqual([0, 0, 1])
})

it('reports every change of a value, and releases the memory of deleted keys', async () => {
  const property = fc.property(records, (log) => {
    const contents = load([])
    for (const record of log) {
      const previous = contents.get(record.id)
      if (!apply(contents, record)) expect(contents.get(record.id)).toBe(previous)
    }
    for (const { id, partition } of log) contents.remove(id, partition)
    expect(contents.size).toBe(0)
    // At most four empty slots remain.
    expect(contents.bytes - load([]).bytes).toBeOneOf([0, 36, 72, 108, 144])
  })
  await fc.assert(property, { seed: 1, numRuns: 200 })
})

it('the key index behaves like a map while it grows and keys are removed', async () => {
  const steps = fc.array(fc.tuple(fc.nat(150), fc.nat(2)), { maxLength: 600, size: 'max' })
  const property = fc.property(fc.integer(), steps, (seed, operations) => {
    const index = new KeyIndex(seed)
    const model = new Map<string, number>()
    for (const [number, action] of operations) {
      const key = `k${number}`
      if (action > 0) model.set(key, model.get(key) ?? index.add(key))
      else if (model.delete(key)) index.remove(key)
    }
    const keys = Array.from({ length: 151 }, (_, number) => `k${number}`)
    expect(keys.map((key) => index.find(key))).toEqual(keys.map((key) => model.get(key) ?? -1))
    expect([new Set(index.keys()), index.size, new Set(model.values()).size]).toEqual([new Set(model.keys()), model.size, model.size])
  })
  await fc.assert(property, { seed: 1, numRuns: 100 })
})
