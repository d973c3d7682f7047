import { expect, it } from 'vitest'
import { WHOLE_INDEX } from '../../../broker/schedules/due-index.ts'
import { afterRun, type Schedule } from '../../../broker/schedules/recurring.ts'
import { decodeKey, encodeMove, encodeSchedule, encodeWaiting, moveKey } from '../../../broker/schedules/schedule-records.ts'
import { ScheduleReplay } from '../../../broker/schedules/schedule-replay.ts'
import { summarizeWaiting } from '../../../broker/schedules/waiting-summary.ts'
import { withJobHeaders } from '../../../protocol/jobs/job-headers.ts'
import { fc } from '../../support/properties.ts'

const RECORD = { topicId: 'A'.repeat(22), partition: undefined, timestampMs: 7, key: null, value: null, headers: [] }
const MOVE = { topicId: 'A'.repeat(22), partition: 3, producerId: 9, baseSequence: 4, offsets: [1, 3] }

it('a record no longer counts as waiting once it has ended or is being moved', () => {
  const replay = new ScheduleReplay()
  const put = ({ key, value }: { key: Buffer; value: Buffer | null }): void => replay.apply(key, value)
  for (let offset = 0; offset < 2000; offset++) put(encodeWaiting(offset, 5000 - offset, RECORD))
  put(encodeMove(2000, MOVE))
  put(encodeMove(2001, { ...MOVE, offsets: [5] }))
  put({ key: moveKey(2001), value: null })
  for (const offset of [2, 5]) put({ ...encodeWaiting(offset, 5000 - offset, RECORD), value: null })
  const { pending, moves } = replay.finish()
  expect(pending.counts.get(RECORD.topicId)).toMatchObject({ waiting: 1996, due: 2 })
  expect([1, 3, 4].map((offset) => pending.isMoving({ offset, dueMs: 5000 - offset }))).toEqual([true, true, false])
  expect([...moves]).toEqual([[2000, MOVE]])
  expect(pending.takeDue(5000, 4)).toEqual([1999, 1998, 1997, 1996])
  expect(pending.takeDue(5000, 5000).slice(-3)).toEqual([6, 4, 0])
})

it('the last record of a schedule, which is all that compaction keeps, has its owner, and a tombstone deletes it', () => {
  const owner = { principal: 'User:ann', host: '10.0.0.7', credentialKey: 'key', credentialDigest: 'digest' }
  const definition = { name: 's', topic: 't', partition: undefined, key: null, value: null, headers: [], cron: '@daily', zone: 'UTC' }
  const created: Schedule = { ...definition, isPaused: false, nextMs: 1, lastMs: undefined, changeId: 0, owner }
  const { key, value } = encodeSchedule('s', afterRun(created, 1, () => 2).schedule)
  const replay = new ScheduleReplay()
  replay.apply(key, value)
  expect(replay.finish().schedules.get('s')).toEqual({ ...created, lastMs: 1, nextMs: 2 })
  const deleted = new ScheduleReplay()
  for (const stored of [value, null]) deleted.apply(key, stored)
  expect(deleted.finish().schedules.size).toBe(0)
})

it('a key that no version has written is refused', () => {
  expect(() => decodeKey(Buffer.alloc(9))).toThrow(/cannot be read: its key has the invalid length 9/)
  expect(() => decodeKey(null)).toThrow(/cannot be read/)
})

it('the summary of a stored record has its topic, key and delay start, and a truncated record is refused', async () => {
  const bytes = fc.option(fc.uint8Array({ maxLength: 300, size: 'max' }).map((array) => Buffer.from(array)))
  const optional = (numbers: fc.Arbitrary<number>) => fc.option(numbers, { nil: undefined })
  const fields = {
    key: bytes,
    value: bytes,
    partition: optional(fc.nat()),
    delayStartMs: optional(fc.maxSafeNat()),
    timestampMs: fc.maxSafeNat(),
  }
  await fc.assert(
    fc.property(fc.record(fields), (given) => {
      const value = encodeWaiting(0, 1, { ...RECORD, ...given, headers: [['h', given.value]] }).value as Buffer
      expect(summarizeWaiting(value)).toEqual({ topicId: RECORD.topicId, key: given.key, delayStartMs: given.delayStartMs })
      expect(() => summarizeWaiting(value.subarray(0, -1))).toThrow(/cannot be read/)
    }),
  )
})

it('finds a delayed job by its deduplication value and by its token, until it has ended', () => {
  const replay = new ScheduleReplay()
  const entries = ['x', 'y', 'x'].map((value, offset) => {
    const headers = withJobHeaders([['empty', null]], 'jobs', `token-${offset}`, {
      dedupe: Buffer.from(value),
      after: [],
      runsAfterFailure: false,
    })
    return encodeWaiting(offset, 5000, { ...RECORD, key: Buffer.from('k'), headers })
  })
  for (const { key, value } of entries) replay.apply(key, value)
  replay.apply(entries[0]?.key ?? null, null)
  const { deduplicated } = replay.finish().pending
  expect(deduplicated.withValue(WHOLE_INDEX, Buffer.from('x'))).toMatchObject([{ offset: 2 }])
  expect(deduplicated.withToken(WHOLE_INDEX, 'token-1', 'jobs')).toMatchObject([{ offset: 1 }])
})
