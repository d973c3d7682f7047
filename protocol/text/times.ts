/**
 * Parses and formats points in time. The CLI, settings and the library accept the same forms:
 *
 * ```
 * 2026-12-15                  midnight UTC
 * 2026-12-15T10:00:00+01:00   date and time; UTC if there is no offset
 * 1797292800000               Unix time in milliseconds
 * 1797292800                  Unix time in seconds (ten digits)
 * -1h                         relative to now
 * ```
 * Ambiguous input is rejected, and the error suggests an unambiguous form.
 */
import { isDate } from 'node:util/types'
import { TidemarkError } from '../errors.ts'
import { durationAmbiguity, parseDuration } from './units.ts'

/**
 * A point in time: a Date, Unix time in milliseconds (a ten-digit number is read as seconds), an ISO 8601 string such as
 * `2026-12-15T10:00:00Z` (UTC unless it has an offset), or a relative time such as `-1h`.
 */
export type Time = Date | number | string

/**
 * Matches a leading date in ISO 8601 or common database and log formats. Captures year, month, day, hour, minute, second, fraction and
 * zone; trailing parts are optional.
 */
const DATE =
  /^(\d{4})-(\d\d?)(?:-(\d\d?)(?:[T ](\d\d?):(\d\d)(?::(\d\d)(?:[.,](\d{1,9}))?)?(?!\d)(?: ?(Z|UTC|GMT|[+-]\d\d(?::?\d\d)?)(?!\w))?)?)?(?!\d)/i

/**
 * Matches digit strings such as 2026, 202612 and 20261215. They are probably meant as dates, but are also valid as milliseconds since 1970.
 */
const DATE_WITHOUT_HYPHENS = /^(?:19|20)\d\d(?:(?:0[1-9]|1[0-2])(?:(?:0[1-9]|[12]\d|3[01])(?:\d{4}|\d{6})?)?)?$/

/** Unix time in seconds has ten digits from September 2001 until 2286. In milliseconds, ten digits would be early 1970. */
const SECONDS_MIN = 1e9
const SECONDS_MAX = 1e10
/** Numbers from here to `SECONDS_MIN` are ambiguous: seconds (1973 to 2001) or milliseconds (January 1970). */
const AMBIGUOUS_MIN = 1e8
/** Numbers from here on are too large for milliseconds (year 5138), and are probably microseconds (1973 or later). */
const MICROSECONDS_MIN = 1e14
/** Numbers from here on are too large for microseconds (year 5138), and are probably nanoseconds (1973 or later). */
const NANOSECONDS_MIN = 1e17

/**
 * Parses a time to Unix milliseconds. Fractions are rounded up, because record timestamps are whole milliseconds and a lookup finds the
 * first record at or after the time. Throws `INVALID_TIMESTAMP` for invalid or ambiguous input.
 */
export function parseTime(time: Time, nowMs: number): number {
  const timeMs = typeof time === 'string' ? timeOfText(time.trim(), nowMs) : isDate(time) ? time.getTime() : timeOfNumber(time)
  if (!Number.isFinite(timeMs)) throw invalidTime(time, `is not a time: ${FORMAT_HINT}`)
  return Math.max(0, Math.ceil(timeMs))
}

/** The length of the date at the start of `text`. Used to split lists whose separator can also occur inside a date. */
export function dateLength(text: string): number {
  return DATE.exec(text)?.[0].length ?? 0
}

const FORMAT_HINT = 'use a date such as 2026-12-15 or 2026-12-15T10:00:00Z, milliseconds since 1970, or -1h'

function timeOfText(text: string, nowMs: number): number {
  if (/^-\d/.test(text)) return nowMs - durationBefore(text)
  if (DATE_WITHOUT_HYPHENS.test(text))
    throw invalidTime(text, `may be a date or milliseconds since 1970: write ${hyphened(text)} for the date`)
  if (/^\d+(\.\d+)?$/.test(text)) return timeOfNumber(Number(text))
  const date = DATE.exec(text)
  return date?.[0] === text ? timeOfDate(date) : Number.NaN
}

/**
 * Parses a relative time such as `-1h` to a positive number of milliseconds. Rejects a number without a unit, because `-3` is unlikely to
 * mean milliseconds.
 */
function durationBefore(text: string): number {
  const duration = text.slice(1)
  if (Number(duration) > 0) throw invalidTime(text, `has no unit: write ${text}m, ${text}h or ${text}d`)
  const ambiguity = durationAmbiguity(duration, `the duration in ${text}`)
  if (ambiguity !== undefined) throw new TidemarkError('INVALID_TIMESTAMP', ambiguity)
  try {
    return parseDuration(duration, 'the time')
  } catch {
    throw invalidTime(text, `is not a time: ${FORMAT_HINT}`)
  }
}

function timeOfNumber(number: number): number {
  if (number >= SECONDS_MIN && number < SECONDS_MAX) return number * 1000
  if (number >= AMBIGUOUS_MIN && number < SECONDS_MIN)
    throw invalidTime(number, `may be seconds or milliseconds since 1970: write ${number * 1000} if it is seconds, or a date`)
  if (number >= MICROSECONDS_MIN)
    throw invalidTime(number, 'is too large for milliseconds since 1970: convert microseconds or nanoseconds to milliseconds')
  return number
}

/**
 * Converts a match of `DATE` to Unix milliseconds. Checks the day explicitly, because `Date` rolls an invalid day such as 31 April over
 * into the next month.
 */
function timeOfDate(date: RegExpExecArray): number {
  const [text, year = '', month = '', day = '1', hour = '0', minute = '00', second = '00', fraction = '', zone = 'Z'] = date
  const daysInMonth = new Date(Date.UTC(Number(year), Number(month), 0)).getUTCDate()
  const offset = /^[+-]/.test(zone) ? `${zone.slice(0, 3)}:${zone.slice(3).replace(':', '') || '00'}` : 'Z'
  const clock = `${hour.padStart(2, '0')}:${minute}:${second}.${fraction.slice(0, 3).padEnd(3, '0')}`
  const timeMs = Date.parse(`${year}-${month.padStart(2, '0')}-${day.padStart(2, '0')}T${clock}${offset}`)
  if (Number.isNaN(timeMs) || Number(day) > daysInMonth) throw invalidTime(text, 'does not exist: check the month, the day and the hour')
  return timeMs
}

function hyphened(digits: string): string {
  const [year, month, day] = [digits.slice(0, 4), digits.slice(4, 6) || '01', digits.slice(6, 8) || '01']
  return `${year}-${month}-${day}`
}

function invalidTime(time: unknown, problem: string): TidemarkError {
  return new TidemarkError('INVALID_TIMESTAMP', `${typeof time === 'string' ? JSON.stringify(time) : String(time)} ${problem}`)
}

const SPAN_UNITS = [
  ['day', 86_400_000],
  ['hour', 3_600_000],
  ['minute', 60_000],
  ['second', 1000],
] as const

/** Formats a duration, rounded to the largest unit that fits at least twice: `8 days`, `36 hours`, `1 second`. */
export function formatTimeSpan(ms: number): string {
  const [name, unitMs] = SPAN_UNITS.find(([, candidateMs]) => ms >= 2 * candidateMs) ?? (['second', 1000] as const)
  const count = Math.max(1, Math.round(ms / unitMs))
  return `${count} ${name}${count === 1 ? '' : 's'}`
}

/** Formats as `2026-12-21T12:00:00.000Z`, or as a plain number if the value is outside the range of `Date`. */
export function isoOf(ms: number): string {
  const date = new Date(ms)
  return Number.isNaN(date.getTime()) ? String(ms) : date.toISOString()
}

/** Returns an error message if the timestamp is clearly in seconds, microseconds or nanoseconds instead of milliseconds. */
export function timestampUnitProblem(timestamp: number): string | undefined {
  const detected = unitOf(timestamp)
  if (detected === undefined) return undefined
  const [unit, intendedMs] = detected
  return `timestamp ${timestamp} is in ${unit} since 1970 (${isoOf(intendedMs)}), but record timestamps are in milliseconds: use ${intendedMs}`
}

function unitOf(timestamp: number): readonly [string, number] | undefined {
  if (timestamp >= SECONDS_MIN && timestamp < SECONDS_MAX) return ['seconds', timestamp * 1000]
  if (timestamp >= NANOSECONDS_MIN) return ['nanoseconds', Math.floor(timestamp / 1_000_000)]
  return timestamp >= MICROSECONDS_MIN ? ['microseconds', Math.floor(timestamp / 1000)] : undefined
}
