/** Converts dates and times between ISO 8601 and Avro's integers. `digits` is the number of decimal places of a second. */
import { isDate } from 'node:util/types'
import { narrowLong } from './input.ts'

export type TimeKind = 'date' | 'time' | 'timestamp' | 'local-timestamp'

const DAY_SECONDS = 86_400
const TIMESTAMP = /^((?:\d{4}|[+-]\d{6})-\d\d-\d\dT\d\d:\d\d:\d\d)(?:\.(\d+))?(Z|[+-]\d\d:\d\d)$/

/** Returns undefined for a value beyond the range of a `Date`, or a time beyond one day. */
export function formatTime(count: number | bigint, kind: TimeKind, digits: number): string | undefined {
  if (kind === 'date') return isoSeconds(Number(count) * DAY_SECONDS * 1000)?.split('T')[0]
  const perSecond = BigInt(10 ** digits)
  const fraction = ((BigInt(count) % perSecond) + perSecond) % perSecond
  const seconds = Number((BigInt(count) - fraction) / perSecond)
  const milliseconds = seconds * 1000 + Number((fraction * 1000n) / perSecond)
  const text = isoSeconds(milliseconds)?.concat('.', String(fraction).padStart(digits, '0'), kind === 'timestamp' ? 'Z' : '')
  if (kind !== 'time') return text
  return seconds >= 0 && seconds < DAY_SECONDS ? text?.split('T')[1] : undefined
}

/** Accepts a string or a `Date`. Returns undefined for a value that is invalid or would be rounded. */
export function parseTime(time: unknown, kind: TimeKind, digits: number): number | bigint | undefined {
  const [, local, fraction = '', offset] = TIMESTAMP.exec(asTimestamp(time, kind) ?? '') ?? []
  const seconds = Date.parse(`${local}${offset}`) / 1000
  // `Date.parse` moves February 30 into March.
  if (Number.isNaN(seconds) || isoSeconds(Date.parse(`${local}Z`)) !== local || /[^0]/.test(fraction.slice(digits))) return undefined
  if (kind === 'date') return seconds % DAY_SECONDS === 0 ? seconds / DAY_SECONDS : undefined
  return narrowLong(BigInt(seconds) * BigInt(10 ** digits) + BigInt(fraction.slice(0, digits).padEnd(digits, '0')))
}

function asTimestamp(time: unknown, kind: TimeKind): string | undefined {
  if (typeof time !== 'string') return isDate(time) && (kind === 'date' || kind === 'timestamp') ? time.toJSON() : undefined
  return { date: `${time}T00:00:00Z`, time: `1970-01-01T${time}Z`, timestamp: time, 'local-timestamp': `${time}Z` }[kind]
}

function isoSeconds(milliseconds: number): string | undefined {
  const date = new Date(milliseconds)
  return Number.isNaN(date.getTime()) ? undefined : date.toISOString().slice(0, -'.000Z'.length)
}
