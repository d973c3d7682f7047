import { describe, expect, it, vi } from 'vitest'
import { formatId, parseId, positionIn } from '../../../broker/schedules/delayed-id.ts'
import { mergePages } from '../../../broker/schedules/delayed-pages.ts'
import { comparePositions, DueIndex, WHOLE_INDEX } from '../../../broker/schedules/due-index.ts'
import { PendingRecords } from '../../../broker/schedules/pending-records.ts'
import { encodeWaiting } from '../../../broker/schedules/schedule-records.ts'
import { ScheduleReplay } from '../../../broker/schedules/schedule-replay.ts'
import { fc } from '../../support/properties.ts'

const RECORD = { topicId: 'a', partition: undefined, timestampMs: 0, key: null, value: null, headers: [] }

const delayed = (delayStartMs: number, topicId = 'a') => ({ ...RECORD, topicId, delayStartMs, dueMs: delayStartMs + 5000 })

describe('the order of records with the same delay', () => {
  /** Returns the pending delayed records of a new leader whose predecessor accepted one record at `delayStartMs`. */
  function afterFailover(delayStartMs: number): PendingRecords {
    const replay = new ScheduleReplay()
    const { key, value } = encodeWaiting(0, delayStartMs + 5000, delayed(delayStartMs))
    replay.apply(key, value)
    return replay.finish().pending
  }

  it('holds when the clock of the new leader is behind', () => {
    const records = [delayed(900), delayed(1100), delayed(1050), { ...RECORD, dueMs: 7 }]
    expect(
      afterFailover(1000)
        .inSendOrder(records, 900)
        .map(({ dueMs }) => dueMs),
    ).toEqual([6000, 6100, 6100, 7])
  })

  it('does not postpone the records of another topic', () => {
    expect(afterFailover(1000).inSendOrder([delayed(900, 'b')], 900)).toMatchObject([{ dueMs: 5900 }])
  })

  it('does not follow a clock that was more than a minute ahead', () => {
    expect(afterFailover(61_000).inSendOrder([delayed(1000)], 1000)).toMatchObject([{ dueMs: 66_000 }])
    expect(afterFailover(61_001).inSendOrder([delayed(1000)], 1000)).toMatchObject([{ dueMs: 6000 }])
  })
})

it('keeps topics apart when one takes over the slot of another', () => {
  const pending = new PendingRecords()
  const add = (topicId: string, offset: number): void => pending.add(pending.register({ ...RECORD, topicId }, 10, offset))
  add('a', 0)
  add('b', 1)
  pending.remove({ dueMs: 10, offset: 0 })
  add('c', 2)
  add('a', 3)
  pending.takeDue(10, 1)
  expect(Object.fromEntries(pending.counts)).toMatchObject({ a: { waiting: 1, due: 0 }, b: { waiting: 0, due: 1 }, c: { waiting: 1 } })
  expect(['a', 'b', 'c'].map((id) => pending.find(id, WHOLE_INDEX, undefined, 9).map(({ offset }) => offset))).toEqual([[3], [1], [2]])
  expect(pending.has({ dueMs: 10, offset: 2 }, 'a')).toBe(false)
})

it('merged pages return every record once and in order, wherever the pages of the shards end', async () => {
  const shards = fc.array(fc.record({ times: fc.array(fc.nat(5), { maxLength: 20 }), pageSize: fc.integer({ min: 1, max: 5 }) }))
  await fc.assert(
    fc.property(shards, fc.integer({ min: 1, max: 8 }), (given, limit) => {
      const stored = given.map(({ times }, shard) => times.map((dueMs, offset) => ({ dueMs, shard, offset })).sort(comparePositions))
      const listed: string[] = []
      let cursor = ''
      do {
        const pages = stored.map((ids, shard) => {
          const rest = ids.filter((id) => cursor === '' || comparePositions(id, positionIn(shard, parseId(cursor))) > 0)
          const records = rest.slice(0, given[shard]?.pageSize).map((id) => ({ id: formatId(id), dueMs: id.dueMs, record: undefined }))
          return { records, nextCursor: records.length < rest.length ? (records.at(-1)?.id ?? '') : '' }
        })
        const page = mergePages(pages, limit)
        expect(page.records.length).toBeLessThanOrEqual(limit)
        listed.push(...page.records.map(({ id }) => id))
        cursor = page.nextCursor
      } while (cursor !== '')
      expect(listed).toEqual(
        stored
          .flat()
          .sort((a, b) => a.dueMs - b.dueMs)
          .map(formatId),
      )
    }),
  )
})

describe('the records of a key', () => {
  const add = (pending: PendingRecords, offset: number, dueMs: number, key: string, topicId = 'a'): void =>
    pending.add(pending.register({ topicId, key: Buffer.from(key), delayStartMs: undefined }, dueMs, offset))

  it('are found in due order within a range, whether they are waiting or due, until they are removed', async () => {
    const record = fc.record({
      dueMs: fc.nat(20),
      key: fc.constantFrom('', 'x', 'y'),
      topicId: fc.constantFrom('a', 'b'),
      isRemoved: fc.boolean(),
    })
    const range = fc.record({ after: fc.record({ dueMs: fc.nat(10), offset: fc.nat(50) }), beforeMs: fc.nat(25) })
    await fc.assert(
      fc.property(fc.array(record, { maxLength: 80, size: 'max' }), range, fc.nat(20), fc.nat(10), (records, within, nowMs, countMax) => {
        const pending = new PendingRecords()
        const all = records.map((one, offset) => ({ ...one, offset }))
        for (const { offset, dueMs, key, topicId } of all) add(pending, offset, dueMs, key, topicId)
        pending.takeDue(nowMs, 1000)
        for (const one of all) if (one.isRemoved) pending.remove(one)
        const left = all.filter((one) => !one.isRemoved && comparePositions(one, within.after) > 0 && one.dueMs < within.beforeMs)
        for (const key of ['', 'x']) {
          const expected = left.filter((one) => one.key === key && one.topicId === 'a').sort(comparePositions)
          const found = pending.find('a', within, Buffer.from(key), countMax)
          expect(found.map(({ offset }) => offset)).toEqual(expected.slice(0, countMax).map(({ offset }) => offset))
        }
      }),
    )
  })

  it('are found without visiting the records of other keys, and completely if there are very many', () => {
    const pending = new PendingRecords()
    for (let offset = 0; offset < 12_000; offset++) add(pending, offset, 20_000 - offset, offset === 7 ? 'rare' : 'common')
    using find = vi.spyOn(DueIndex.prototype, 'find')
    expect(pending.find('a', WHOLE_INDEX, Buffer.from('rare'), 10)).toMatchObject([{ offset: 7 }])
    expect(find.mock.calls.map(([range]) => range)).not.toContain(WHOLE_INDEX)
    expect(pending.find('a', WHOLE_INDEX, Buffer.from('common'), 1)).toMatchObject([{ offset: 11_999 }])
  })
})
