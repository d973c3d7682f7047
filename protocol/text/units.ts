/** Parses and formats human-readable durations and sizes: `30s`, `7d`, `512KiB`, `1GB`. */
import { TidemarkError } from '../errors.ts'

/** Milliseconds, or a number with a unit: ms, s, m, h, d, w, y (365 days). */
export type Duration = number | string

/** Bytes, or a number with a unit: B, KB/MB/GB/TB (powers of 1000), KiB/MiB/GiB/TiB or Ki/Mi/Gi/Ti (powers of 1024). */
export type Size = number | string

/** The maximum of a `uint32` request field. A duration or size above it is effectively unlimited. */
export const UINT32_MAX: number = 2 ** 32 - 1

const DURATION_UNITS: Readonly<Record<string, number>> = {
  ms: 1,
  s: 1000,
  m: 60_000,
  h: 3_600_000,
  d: 86_400_000,
  w: 604_800_000,
  y: 365 * 86_400_000,
}

const SIZE_UNITS: Readonly<Record<string, number>> = {
  B: 1,
  KB: 1000,
  MB: 1000 ** 2,
  GB: 1000 ** 3,
  TB: 1000 ** 4,
  KiB: 1024,
  MiB: 1024 ** 2,
  GiB: 1024 ** 3,
  TiB: 1024 ** 4,
  Ki: 1024,
  Mi: 1024 ** 2,
  Gi: 1024 ** 3,
  Ti: 1024 ** 4,
}

/** A number and a unit. The exponent is for tools such as Helm, which write 604800000 as `6.048e+08`. */
const QUANTITY = /^(\d+(?:\.\d+)?(?:e\+?\d+)?)\s*([a-z]*)$/i

/** The names of options and flags that cannot mean months. Programs that pass `5M` to one of them get what they meant. */
const SHORT_DURATION_NAME = /timeout|wait|within|block|linger|interval|lease|backoff/i

/**
 * Parses a duration to milliseconds. For an invalid value, throws `INVALID_CONFIG` with `settingName` in the message. The unit `M` is refused
 * as ambiguous, unless `settingName` is that of a timeout or a similarly short duration.
 */
export function parseDuration(value: Duration, settingName: string): number {
  const ambiguity = durationAmbiguity(value, settingName)
  if (ambiguity !== undefined && !SHORT_DURATION_NAME.test(settingName)) throw new TidemarkError('INVALID_CONFIG', ambiguity)
  return parseStoredDuration(value, settingName)
}

/** Throws `INVALID_CONFIG` for a retention below a second that has no unit, because its author probably did not mean milliseconds. */
export function checkRetentionUnit(value: Duration): void {
  const ms = value === '' ? Number.NaN : Number(value)
  if (ms >= 0 && ms < 1000)
    throw new TidemarkError('INVALID_CONFIG', `retention is ${ms}, which has no unit: write '${ms}ms', '${ms}s' or '${ms}d'`)
}

/** Like `parseDuration`, but reads `M` as minutes, so that a stored setting keeps its meaning. */
export function parseStoredDuration(value: Duration, settingName: string): number {
  return parseQuantity(value, settingName, DURATION_UNITS, 'a duration such as 500ms, 30s, 15m, 7d')
}

/** Describes the two readings of a duration with the unit `M`, which means months in other tools. Undefined for any other value. */
export function durationAmbiguity(value: Duration, settingName: string): string | undefined {
  const [, digits, unit] = (typeof value === 'string' && value.includes('M') ? QUANTITY.exec(value.trim()) : null) ?? []
  const count = Number(digits)
  if (unit !== 'M' || count === 0) return undefined
  const days = Math.round(count * 30)
  return `${settingName} is ${JSON.stringify(value)}, which is ambiguous: write ${count}m for minutes or ${days}d for months`
}

/** Parses a size to bytes. For an invalid value, throws `INVALID_CONFIG` with `settingName` in the message. */
export function parseSize(value: Size, settingName: string): number {
  return parseQuantity(value, settingName, SIZE_UNITS, 'a size such as 1048576, 512KiB, 1GiB')
}

function parseQuantity(value: number | string, settingName: string, units: Readonly<Record<string, number>>, expected: string): number {
  const result = typeof value === 'number' ? value : quantityOfText(value.trim(), units)
  if (result === undefined || !Number.isFinite(result) || result < 0 || result > Number.MAX_SAFE_INTEGER) {
    throw new TidemarkError('INVALID_CONFIG', `${settingName} is ${JSON.stringify(value)}, expected ${expected}`)
  }
  return Math.round(result)
}

function quantityOfText(text: string, units: Readonly<Record<string, number>>): number | undefined {
  const match = QUANTITY.exec(text)
  if (match === null) return undefined
  const [, digits = '', unit = ''] = match
  const factor = unit === '' ? 1 : Object.entries(units).find(([name]) => name.toLowerCase() === unit.toLowerCase())?.[1]
  return factor === undefined ? undefined : Number(digits) * factor
}

/** Formats a duration in the largest unit that is exact: 604800000 → `7d`, 1500 → `1500ms`. */
export function formatDuration(ms: number): string {
  return formatExact(
    ms,
    [
      ['d', 86_400_000],
      ['h', 3_600_000],
      ['m', 60_000],
      ['s', 1000],
    ],
    'ms',
  )
}

/** Formats a size in the largest binary unit that is exact: 1048576 → `1MiB`, 1000 → `1000B`. */
export function formatSize(bytes: number): string {
  return formatExact(
    bytes,
    [
      ['TiB', 1024 ** 4],
      ['GiB', 1024 ** 3],
      ['MiB', 1024 ** 2],
      ['KiB', 1024],
    ],
    'B',
  )
}

function formatExact(value: number, units: readonly (readonly [string, number])[], smallest: string): string {
  for (const [unit, factor] of units) {
    if (value >= factor && value % factor === 0) return `${value / factor}${unit}`
  }
  return `${value}${smallest}`
}
