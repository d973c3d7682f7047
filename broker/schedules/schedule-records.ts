/**
 * The records of `__scheduled`: what waits, what is being moved, and schedules. The key of the first two holds their own offset, so that
 * whoever ends them needs no index. Pure.
 *
 * ```
 * waiting   key = uint64 offset, uint64 due (ms since 1970)    value = WaitingRecordValue
 * move      key = uint64 offset                                value = MoveValue
 * schedule  key = eight bytes 0xff, name                       value = ScheduleValue
 * ended     key of what has ended                              no value
 * ```
 * All big-endian. The bytes of a key must never change: compaction compares them.
 */
import { asBuffer } from '../../protocol/buffers.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { MoveValue, ScheduleValue, WaitingRecordValue } from '../../protocol/gen/tidemark/v1/schedule_records.ts'
import type { Schedule as ScheduleMessage } from '../../protocol/gen/tidemark/v1/schedules.ts'
import { fromRecordMessage, type RecordContent, toRecordMessage } from '../../protocol/record-message.ts'
import type { EncodedRecord } from '../coordinator/shard-log.ts'
import type { Position } from './due-index.ts'
import type { Schedule, ScheduleDescription } from './recurring.ts'

const MOVE_KEY_BYTES = 8
const WAITING_KEY_BYTES = 16

/** No offset is as large. */
const SCHEDULE_PREFIX = Buffer.alloc(8, 0xff)

/** The fields of a description that are computed for each response, and not stored with it. */
export const NO_STATUS = { owner: '', blocked: '', isRecordHidden: false } as const

/** A record on its way into its topic. */
export interface WaitingRecord extends RecordContent {
  readonly topicId: string
  /** Undefined: the key picks it. */
  readonly partition: number | undefined
  /** When its delay began. Undefined: it was sent with a delivery time. */
  readonly delayStartMs?: number | undefined
}

/** Which records are written into which partition, under which sequence. */
export interface Move {
  readonly topicId: string
  readonly partition: number
  readonly producerId: number
  readonly baseSequence: number
  /** In the order in which they are written. */
  readonly offsets: readonly number[]
}

/** What a key stands for. */
export type ScheduledKey =
  | { readonly kind: 'waiting'; readonly offset: number; readonly dueMs: number }
  | { readonly kind: 'move'; readonly offset: number }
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

/** Undefined: it is deleted. */
export function encodeSchedule(name: string, schedule: Schedule | undefined): EncodedRecord {
  const key = Buffer.concat([SCHEDULE_PREFIX, Buffer.from(name)])
  if (schedule === undefined) return { key, value: null }
  const { changeId, owner } = schedule
  const message = toScheduleMessage({ ...schedule, ...NO_STATUS })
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

/** Throws `CORRUPT_LOG` for what no version of this code can have written, as do the next three. */
export function decodeKey(key: Buffer | null): ScheduledKey {
  if (key !== null && key.length > SCHEDULE_PREFIX.length && key.subarray(0, SCHEDULE_PREFIX.length).equals(SCHEDULE_PREFIX))
    return { kind: 'schedule', name: key.toString('utf8', SCHEDULE_PREFIX.length) }
  if (key?.length === WAITING_KEY_BYTES) return { kind: 'waiting', offset: numberAt(key, 0), dueMs: numberAt(key, 8) }
  if (key?.length === MOVE_KEY_BYTES) return { kind: 'move', offset: numberAt(key, 0) }
  throw unreadable(`a key of ${key?.length ?? 0} bytes`)
}

export function decodeWaiting(value: Buffer | null): WaitingRecord {
  const { topicId, partition, delayStartMs, record } = decoded(() => WaitingRecordValue.decode(value ?? Buffer.alloc(0)))
  if (record === undefined) throw unreadable('nothing waits in it')
  return { topicId, partition, delayStartMs, ...fromRecordMessage(record) }
}

export function decodeMove(value: Buffer): Move {
  return decoded(() => MoveValue.decode(value))
}

export function decodeSchedule(value: Buffer): Schedule {
  const { schedule, changeId, owner } = decoded(() => ScheduleValue.decode(value))
  if (schedule === undefined) throw unreadable('a schedule without content')
  const { blocked: _blocked, isRecordHidden: _hidden, ...stored } = fromScheduleMessage(schedule)
  return { ...stored, changeId, owner }
}

export function toScheduleMessage(schedule: ScheduleDescription): ScheduleMessage {
  const { name, topic, partition, cron, zone, isPaused: paused, nextMs, lastMs, owner, blocked, isRecordHidden: recordHidden } = schedule
  const record = recordHidden ? undefined : toRecordMessage({ ...schedule, timestampMs: 0 })
  return { name, topic, partition, cron, zone, paused, nextMs, lastMs, record, owner, blocked, recordHidden }
}

export function fromScheduleMessage({
  record,
  paused,
  recordHidden,
  partition,
  nextMs,
  lastMs,
  ...schedule
}: ScheduleMessage): ScheduleDescription {
  const { key, value, headers } = fromRecordMessage(record)
  return { ...schedule, partition, nextMs, lastMs, key, value, headers, isPaused: paused, isRecordHidden: recordHidden }
}

function decoded<Message>(decode: () => Message): Message {
  try {
    return decode()
  } catch (error) {
    throw unreadable(String(error), error)
  }
}

function unreadable(problem: string, cause?: unknown): TidemarkError {
  return new TidemarkError('CORRUPT_LOG', `a delayed record cannot be read: ${problem}`, { cause })
}

/** Offsets and times stay below 2^53. */
function numberAt(buffer: Buffer, at: number): number {
  return buffer.readUInt32BE(at) * 0x1_0000_0000 + buffer.readUInt32BE(at + 4)
}
