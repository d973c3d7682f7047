/** Formats numbers, sizes and times for display. Accepts strings too, because 64-bit integers are strings in JSON. */
const whole = new Intl.NumberFormat('en', { maximumFractionDigits: 0 })
const short = new Intl.NumberFormat('en', { maximumSignificantDigits: 3 })
const UNITS = ['B', 'KiB', 'MiB', 'GiB', 'TiB', 'PiB']

export function numberOf(value: number | string | undefined): number {
  return Number(value ?? 0)
}

export function count(value: number | string | undefined): string {
  return whole.format(numberOf(value))
}

export function plural(value: number, noun: string): string {
  return `${count(value)} ${value === 1 ? noun : noun.endsWith('y') ? `${noun.slice(0, -1)}ies` : `${noun}s`}`
}

const LISTED_MAX = 10

/** Formats a list of partitions as `partition 2` or `partitions 0, 2`, or as a count such as `12 partitions` if there are many. */
export function partitionList(partitions: readonly (number | string)[]): string {
  if (partitions.length > LISTED_MAX) return plural(partitions.length, 'partition')
  return `${partitions.length === 1 ? 'partition' : 'partitions'} ${partitions.join(', ')}`
}

export function bytes(value: number | string | undefined): string {
  let rest = numberOf(value)
  let unit = 0
  for (; rest >= 1024 && unit < UNITS.length - 1; unit++) rest /= 1024
  return `${unit === 0 ? whole.format(rest) : short.format(rest)} ${UNITS[unit]}`
}

export function rate(value: number): string {
  return value >= 1000 || value === 0 ? whole.format(value) : short.format(value)
}

const SPANS: readonly (readonly [ms: number, unit: string])[] = [
  [86_400_000, 'd'],
  [3_600_000, 'h'],
  [60_000, 'min'],
  [1000, 's'],
]

function unitOf(ms: number): (typeof SPANS)[number] {
  return SPANS.find(([size]) => ms >= size) ?? [1, 'ms']
}

/** Formats a duration in its largest whole unit, such as `3 min`. */
export function span(ms: number | string | undefined): string {
  const value = numberOf(ms)
  const [size, unit] = unitOf(value)
  return `${whole.format(Math.floor(value / size))} ${unit}`
}

/** Like `span`, with three significant digits: `1.67 min`. */
export function preciseSpan(ms: number): string {
  const [size, unit] = unitOf(ms)
  return `${rate(ms / size)} ${unit}`
}

const two = (value: number): string => String(value).padStart(2, '0')

/** Formats a timestamp in the browser's time zone, as in `12-22 01:35:07.123 UTC+1`. The year is shown unless it is the current one. */
export function time(ms: number | string): string {
  const at = new Date(numberOf(ms))
  return `${dateAndTime(at)}.${String(at.getMilliseconds()).padStart(3, '0')} ${utcOffset(at)}`
}

/** Like `time`, without milliseconds. */
export function timeInSeconds(ms: number | string): string {
  const at = new Date(numberOf(ms))
  return `${dateAndTime(at)} ${utcOffset(at)}`
}

function dateAndTime(at: Date): string {
  const text = localDateTime(at).replace('T', ' ')
  return at.getFullYear() === new Date().getFullYear() ? text.slice('0000-'.length) : text
}

/** Formats a date as the value of a `datetime-local` input, such as `2026-12-22T01:35:07`. */
export function localDateTime(at: Date): string {
  const day = `${String(at.getFullYear()).padStart(4, '0')}-${two(at.getMonth() + 1)}-${two(at.getDate())}`
  return `${day}T${two(at.getHours())}:${two(at.getMinutes())}:${two(at.getSeconds())}`
}

/**
 * Formats the UTC offset of the browser's time zone at the time `at`: `UTC`, `UTC-8`, `UTC+5:30`. Zone abbreviations such as `IST` are not
 * used, because they are ambiguous.
 */
export function utcOffset(at: Date): string {
  const offset = -Math.round(at.getTimezoneOffset())
  if (offset === 0) return 'UTC'
  const minutes = Math.abs(offset)
  return `UTC${offset < 0 ? '-' : '+'}${Math.floor(minutes / 60)}${minutes % 60 === 0 ? '' : `:${two(minutes % 60)}`}`
}

/** The browser's time zone, such as `Europe/Berlin`. */
export function timeZone(): string {
  return new Intl.DateTimeFormat().resolvedOptions().timeZone
}

export const SCHEMA_FORMATS = { AVRO: 'Avro', PROTOBUF: 'Protobuf', JSON: 'JSON Schema' } as const
