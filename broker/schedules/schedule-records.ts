/**
 * The record formats of `__scheduled`: delayed ("waiting") records, the batches of them that open transactions have staged, moves (batches
 * that are being delivered) and schedules. All keys but a schedule's contain their own offset, so a tombstone needs no key lookup. Pure.
 *
 * ```
 * waiting   key = uint64 offset, uint64 due (ms since 1970)    value = WaitingRecordValue
 * staged    key = uint64 offset, byte 1                        value = StagedBatchValue
 * move      key = uint64 offset                                value = MoveValue
 * schedule  key = eight bytes 0xff, name                       value = ScheduleValue
 * tombstone key of the entry to remove                         no value
 * ```
 * All integers are big-endian. The key encoding must never change, because compaction compares keys byte by byte.
 */
import { isUtf8 } from 'node:buffer'
import { asBuffer } from '../../protocol/bytes/buffers.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { MoveValue, ScheduleValue, StagedBatchValue, WaitingRecordValue } from '../../protocol/gen/tidemark/v1/schedule_records.ts'
import type { Schedule as ScheduleMessage } from '../../protocol/gen/tidemark/v1/schedules.ts'
import { fromRecordMessage, toRecordMessage } from '../../protocol/records/record-message.ts'
import type { EncodedRecord } from '../coordinator/shard-log.ts'
import type { Position } from './due-index.ts'
import type { Schedule, ScheduleDefinition } from './recurring.ts'
import type { WaitingRecord } from './waiting-record.ts'

const MOVE_KEY_BYTES = 8
const WAITING_KEY_BYTES = 16
const STAGED_SUFFIX = Buffer.of(1)

/** The prefix of schedule keys. Read as an offset it is impossibly large, so it cannot collide with the other keys. */
const SCHEDULE_PREFIX = Buffer.alloc(8, 0xff)

/** A batch of due records that is being written to a target partition, with the producer id and sequence that deduplicate it. */
export interface Move {
  readonly topicId: string
  readonly partition: number
  readonly producerId: number
  readonly baseSequence: number
  /** The offsets of the records in `__scheduled`, in the order in which they are written. */
  readonly offsets: readonly number[]
}

export type ScheduledKey =
  | { readonly kind: 'waiting'; readonly offset: number; readonly dueMs: number }
  | { readonly kind: 'move'; readonly offset: number }
  | { readonly kind: 'staged'; readonly offset: number }
  | { readonly kind: 'schedule'; readonly name: string }

export function encodeWaiting(
  offset: number,
  dueMs: number,
  { topicId, partition, delayStartMs, ...record }: WaitingRecord,
): EncodedRecord {
  const value = WaitingRecordValue.encode({ topicId, partition, delayStartMs, record: toRecordMessage(record) }).finish()
  return { key: waitingKey({ dueMs, offset }), value: asBuffer(value) }
}

export function waitingKey({ dueMs, offset }: Position): Buffer {
  const key = Buffer.allocUnsafe(WAITING_KEY_BYTES)
  key.writeBigUInt64BE(BigInt(offset))
  key.writeBigUInt64BE(BigInt(dueMs), 8)
  return key
}

/** Encodes a schedule as a record of `__scheduled`. An undefined `schedule` produces a tombstone. */
export function encodeSchedule(name: string, schedule: Schedule | undefined): EncodedRecord {
  const key = Buffer.concat([SCHEDULE_PREFIX, Buffer.from(name)])
  if (schedule === undefined) return { key, value: null }
  const { changeId, owner } = schedule
  const message = toScheduleMessage(schedule)
  return { key, value: asBuffer(ScheduleValue.encode({ schedule: message, changeId, owner }).finish()) }
}

export function encodeMove(offset: number, { offsets, ...move }: Move): EncodedRecord {
  return { key: moveKey(offset), value: asBuffer(MoveValue.encode({ ...move, offsets: [...offsets] }).finish()) }
}

export function moveKey(offset: number): Buffer {
  const key = Buffer.allocUnsafe(MOVE_KEY_BYTES)
  key.writeBigUInt64BE(BigInt(offset))
  return key
}

export function encodeStaged(offset: number, value: StagedBatchValue): EncodedRecord {
  return { key: stagedKey(offset), value: asBuffer(StagedBatchValue.encode(value).finish()) }
}

export function stagedKey(offset: number): Buffer {
  return Buffer.concat([moveKey(offset), STAGED_SUFFIX])
}

/**
 * Decodes the key of a `__scheduled` record. Like the other decoders in this file, throws `CORRUPT_LOG` for data that no version of
 * tidemark can have written.
 */
export function decodeKey(key: Buffer | null): ScheduledKey {
  if (key !== null && key.length > SCHEDULE_PREFIX.length && key.subarray(0, SCHEDULE_PREFIX.length).equals(SCHEDULE_PREFIX)) {
    const name = key.subarray(SCHEDULE_PREFIX.length)
    if (!isUtf8(name)) throw corruptEntry('the schedule name in its key is not valid UTF-8')
    return { kind: 'schedule', name: name.toString() }
  }
  if (key?.length === WAITING_KEY_BYTES) return { kind: 'waiting', offset: numberAt(key, 0), dueMs: numberAt(key, 8) }
  if (key?.length === MOVE_KEY_BYTES) return { kind: 'move', offset: numberAt(key, 0) }
  if (key?.subarray(MOVE_KEY_BYTES).equals(STAGED_SUFFIX) === true) return { kind: 'staged', offset: numberAt(key, 0) }
  throw corruptEntry(`its key has the invalid length ${key?.length ?? 0}`)
}

export function decodeWaiting(value: Buffer | null): WaitingRecord {
  const { topicId, partition, delayStartMs, record } = decoded(() => WaitingRecordValue.decode(value ?? Buffer.alloc(0)))
  if (record === undefined) throw corruptEntry('the entry contains no record')
  return { topicId, partition, delayStartMs, ...fromRecordMessage(record) }
}

export function decodeStaged(value: Buffer): StagedBatchValue {
  return decoded(() => StagedBatchValue.decode(value))
}

export function decodeMove(value: Buffer): Move {
  return decoded(() => MoveValue.decode(value))
}

export function decodeSchedule(value: Buffer): Schedule {
  const { schedule, changeId, owner } = decoded(() => ScheduleValue.decode(value))
  if (schedule === undefined) throw corruptEntry('the entry contains no schedule')
  const { paused: isPaused, nextMs, lastMs } = schedule
  return { ...definitionOf(schedule), isPaused, nextMs, lastMs, changeId, owner }
}

/** Leaves the fields empty that are computed for each response instead of being stored. */
export function toScheduleMessage(schedule: Schedule): ScheduleMessage {
  const { name, topic, partition, cron, zone, isPaused: paused, nextMs, lastMs } = schedule
  const record = toRecordMessage({ ...schedule, timestampMs: 0 })
  return { name, topic, partition, cron, zone, paused, nextMs, lastMs, record, owner: '', blocked: '', recordHidden: false }
}

export function definitionOf({ name, topic, partition, record, cron, zone }: ScheduleMessage): ScheduleDefinition {
  const { key, value, headers } = fromRecordMessage(record)
  return { name, topic, partition, key, value, headers, cron, zone }
}

function decoded<Message>(decode: () => Message): Message {
  try {
    return decode()
  } catch (error) {
    throw corruptEntry(String(error), error)
  }
}

function corruptEntry(problem: string, cause?: unknown): TidemarkError {
  return new TidemarkError('CORRUPT_LOG', `a delayed record cannot be read: ${problem}`, { cause })
}

/** Reads a big-endian uint64 as a number. Rejects one that would be rounded, because its tombstone would get a different key. */
function numberAt(buffer: Buffer, at: number): number {
  const number = buffer.readUInt32BE(at) * 0x1_0000_0000 + buffer.readUInt32BE(at + 4)
  if (!Number.isSafeInteger(number)) throw corruptEntry('its key has an offset or due time that is out of range')
  return number
}
