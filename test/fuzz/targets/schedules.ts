/** A fuzz target for the records of `__scheduled`. */
import { isDeepStrictEqual } from 'node:util'
import * as records from '../../../broker/schedules/schedule-records.ts'
import { ScheduleReplay } from '../../../broker/schedules/schedule-replay.ts'
import { summarizeWaiting } from '../../../broker/schedules/waiting-summary.ts'
import { type Chance, pick, streamOf } from '../../support/random.ts'
import { messageOf, sampleMessage } from '../messages.ts'
import { halves, joined } from '../records.ts'
import { must, type Target } from '../target.ts'

const KINDS = [
  [records.waitingKey({ offset: 7, dueMs: 1_700_000_000_000 }), 'WaitingRecordValue'],
  [records.stagedKey(6), 'StagedBatchValue'],
  [records.moveKey(8), 'MoveValue'],
  [records.encodeSchedule('orders', undefined).key, 'ScheduleValue'],
] as const

function sampleRecord(chance: Chance): Buffer {
  const [key, name] = pick(chance, KINDS)
  return joined(key, sampleMessage(messageOf(`tidemark.v1.${name}`), chance))
}

/** Checks the round trip of a value, and returns the key with which the node would write the record's tombstone. */
function reencode(entry: records.ScheduledKey, value: Buffer): Buffer {
  if (entry.kind === 'schedule') {
    const schedule = records.decodeSchedule(value)
    const again = records.encodeSchedule(entry.name, schedule)
    must(isDeepStrictEqual(records.decodeSchedule(again.value as Buffer), schedule), 'the same schedule')
    return again.key
  }
  if (entry.kind === 'move') {
    const move = records.decodeMove(value)
    const again = records.encodeMove(entry.offset, move)
    must(isDeepStrictEqual(records.decodeMove(again.value as Buffer), move), 'the same move')
    return again.key
  }
  if (entry.kind === 'staged') {
    const batch = records.decodeStaged(value)
    const again = records.encodeStaged(entry.offset, batch)
    must(isDeepStrictEqual(records.decodeStaged(again.value as Buffer), batch), 'the same staged batch')
    return again.key
  }
  must(Number.isSafeInteger(summarizeWaiting(value).delayStartMs ?? 0), 'the start of the delay is an exact integer')
  const record = records.decodeWaiting(value)
  const again = records.encodeWaiting(entry.offset, entry.dueMs, record)
  must(isDeepStrictEqual(records.decodeWaiting(again.value), record), 'the same delayed record')
  // Real topic ids are ASCII, so the summary reads them as Latin-1.
  const summary = { topicId: Buffer.from(record.topicId).toString('latin1'), key: record.key, delayStartMs: record.delayStartMs }
  const { headers = record.headers, ...fields } = summarizeWaiting(again.value as Buffer)
  must(isDeepStrictEqual([fields, headers], [summary, record.headers]), 'the summary agrees with the full decoder')
  return again.key
}

export const scheduleTargets: readonly Target[] = [
  {
    name: 'schedule-record',
    what: 'delayed records, staged batches, moves and schedules of __scheduled (ScheduleReplay, summarizeWaiting), with a round trip',
    seeds: (seed) => Array.from({ length: 100 }, (_, at) => sampleRecord(streamOf(seed, `schedule record ${at}`))),
    fresh: sampleRecord,
    run(input) {
      const [key, value] = halves(input)
      const replay = new ScheduleReplay()
      replay.apply(key, value)
      must(reencode(records.decodeKey(key), value).equals(key), 'a tombstone has the key of its record')
      replay.apply(key, null)
      const { pending, staged, moves, schedules } = replay.finish()
      must(pending.counts.size + [...staged].length + moves.size + schedules.size === 0, 'a tombstone removes its record')
    },
  },
]
