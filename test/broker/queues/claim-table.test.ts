/** The table of deduplication ids and its index, compared with simple models. */
import { expect, it } from 'vitest'
import { ClaimIndex } from '../../../broker/queues/deduplication/claim-index.ts'
import { type ClaimRecord, ClaimTable, claimOf } from '../../../broker/queues/deduplication/claim-table.ts'
import { fc } from '../../support/properties.ts'

const RULES = { windowMs: 100, hasRoom: () => true, isLost: () => false }

it('the index keeps its entries through collisions, deletions and resizes', async () => {
  const entry = fc.tuple(fc.nat(40), fc.nat(3), fc.double({ noNaN: true }))
  await fc.assert(
    fc.property(fc.array(entry, { maxLength: 200, size: 'max' }), (entries) => {
      const index = new ClaimIndex()
      for (const [hash, slot] of entries) index.add(hash * 7, slot)
      const left = entries.toSorted((a, b) => Number(a[2] > b[2]) - 0.5)
      for (let last = left.at(-1); last !== undefined; left.pop(), last = left.at(-1)) {
        const [hash, slot] = last
        expect(index.slotsOf(hash * 7).sort((a, b) => a - b)).toEqual(
          left.flatMap((one) => (one[0] === hash ? [one[1]] : [])).sort((a, b) => a - b),
        )
        index.delete(hash * 7, slot)
      }
    }),
    { seed: 1, numRuns: 50 },
  )
})

it('finds exactly the duplicates within the window, also when a request is repeated after a compacted replay', async () => {
  const record = fc.record({ id: fc.nat(150), timestampMs: fc.nat(400) })
  const call = fc.record({ partition: fc.nat(2), records: fc.array(record, { maxLength: 100, size: 'max' }) })
  await fc.assert(
    fc.property(fc.array(call), (calls) => {
      const [table, log] = [new ClaimTable(), new Map<number, ClaimRecord>()]
      const firsts: { id: number; timestampMs: number }[] = []
      let offset = 0
      for (const { partition, records } of calls) {
        const claims = Buffer.concat(records.map(({ id, timestampMs }) => claimOf(Buffer.from(String(id)), offset++, timestampMs)))
        const request = { partition, leaderEpoch: 0, claimedMs: 0, claims }
        const expected = records.flatMap((one, at) => {
          if (firsts.some(({ id, timestampMs }) => id === one.id && Math.abs(timestampMs - one.timestampMs) < 100)) return [at]
          firsts.push(one)
          return []
        })
        const result = table.claim(request, RULES)
        for (const written of result.records) {
          table.apply(written)
          log.set(written.slot, written)
        }
        const replayed = new ClaimTable()
        for (const written of log.values()) replayed.apply(written)
        const again = replayed.claim(request, RULES)
        for (const { duplicates } of [result, again]) expect(duplicates.map(({ index }) => index)).toEqual(expected)
        expect([again.records.length, table.size]).toEqual([0, firsts.length])
      }
    }),
    { seed: 1, numRuns: 50 },
  )
})

it("forgets only the claims of the partition's earlier epochs from the offset on", () => {
  const table = new ClaimTable()
  const claim = (id: string, partition: number, leaderEpoch: number, offset: number): boolean => {
    const { records, duplicates } = table.claim(
      { partition, leaderEpoch, claimedMs: 0, claims: claimOf(Buffer.from(id), offset, 0) },
      RULES,
    )
    for (const record of records) table.apply(record)
    return duplicates.length === 0
  }
  claim('below', 0, 1, 4)
  claim('lost', 0, 1, 5)
  claim('elsewhere', 1, 1, 5)
  claim('newer', 0, 2, 6)
  for (const record of table.forget(0, 2, 5)) table.apply(record)
  expect(['below', 'lost', 'elsewhere', 'newer'].filter((id, at) => claim(id, 2, 1, at))).toEqual(['lost'])
})
