/**
 * Parses `--offset`, the start and end position of `consume`. The syntax follows rpk:
 *
 * ```
 * start            the earliest record        :end        up to the current end
 * end              only new records           5           from offset 5
 * +5               5 after the start          -5          the last 5 of each partition
 * 5:10             offsets 5 to 9             @time       at or after a time
 * @time:time       between two times          @-1h:end    from one hour ago to now
 * ```
 * `protocol/text/times.ts` defines the time syntax.
 */
import { TidemarkError } from '../../protocol/errors.ts'
import { dateLength, parseTime } from '../../protocol/text/times.ts'
import { asUsage } from '../terminal/arguments.ts'

export type OffsetBound =
  | { readonly kind: 'start' }
  | { readonly kind: 'end' }
  | { readonly kind: 'absolute'; readonly offset: bigint }
  | { readonly kind: 'afterStart'; readonly count: number }
  | { readonly kind: 'beforeEnd'; readonly count: number }
  | { readonly kind: 'time'; readonly timestampMs: number }

export interface OffsetRange {
  readonly from: OffsetBound
  /** The exclusive end of the range. If undefined, reading continues indefinitely. */
  readonly to: OffsetBound | undefined
}

/** Parses the value of `--offset`. Throws `USAGE` if it is malformed or ends before it begins. */
export function parseOffsetRange(text: string, nowMs: number): OffsetRange {
  const isTime = text.startsWith('@')
  const body = isTime ? text.slice(1) : text
  const at = splitAt(body, isTime)
  const [from, to] = at < 0 ? [body, undefined] : [body.slice(0, at), body.slice(at + 1)]
  const bound = (part: string): OffsetBound => (isTime ? timeBound(part, nowMs, text) : offsetBound(part, text))
  const range = {
    from: from === '' ? ({ kind: 'start' } as const) : bound(from),
    to: to === undefined ? undefined : to === '' ? ({ kind: 'end' } as const) : bound(to),
  }
  if (isBackwards(range)) throw new TidemarkError('USAGE', `${JSON.stringify(text)} ends before it begins`)
  return range
}

/** Whether the range ends before it starts. Detects only the cases that do not depend on the partitions' offsets. */
function isBackwards({ from, to }: OffsetRange): boolean {
  if (from.kind === 'absolute' && to?.kind === 'absolute') return to.offset < from.offset
  if (from.kind === 'time' && to?.kind === 'time') return to.timestampMs < from.timestampMs
  if (from.kind === 'afterStart' && to?.kind === 'afterStart') return to.count < from.count
  return from.kind === 'beforeEnd' && to?.kind === 'beforeEnd' && to.count > from.count
}

/** Finds the colon that separates the two bounds, skipping the colons inside a timestamp. */
function splitAt(body: string, isTime: boolean): number {
  return body.indexOf(':', isTime ? dateLength(body) : 0)
}

function offsetBound(part: string, whole: string): OffsetBound {
  if (part === 'start') return { kind: 'start' }
  if (part === 'end') return { kind: 'end' }
  const match = /^([+-]?)(\d+)$/.exec(part)
  if (match === null) {
    const advice = dateLength(whole) > 0 ? `a time begins with @, as in @${whole}` : 'use start, end, 5, +5, -5, 5:10 or @time'
    throw new TidemarkError('USAGE', `${JSON.stringify(whole)} is not an offset: ${advice}`)
  }
  const [, sign, digits = ''] = match
  if (sign === '+') return { kind: 'afterStart', count: Number(digits) }
  if (sign === '-') return { kind: 'beforeEnd', count: Number(digits) }
  return { kind: 'absolute', offset: BigInt(digits) }
}

function timeBound(part: string, nowMs: number, whole: string): OffsetBound {
  if (part === 'start') return { kind: 'start' }
  if (part === 'end') return { kind: 'end' }
  return { kind: 'time', timestampMs: asUsage(() => parseTime(part, nowMs), `${JSON.stringify(whole)}: `) }
}

/** Whether a record's timestamp is within the time bounds of the range, if it has any. */
export function includesTime({ from, to }: OffsetRange, timestampMs: number): boolean {
  return (from.kind !== 'time' || timestampMs >= from.timestampMs) && (to?.kind !== 'time' || timestampMs < to.timestampMs)
}

/** Formats the parsed times of a range for display. Returns undefined if the range has no time bounds. */
export function describeTimes({ from, to }: OffsetRange): string | undefined {
  const times = Object.entries({ from, to }).flatMap(([word, bound]) =>
    bound?.kind === 'time' ? [`${word} ${new Date(bound.timestampMs).toISOString()}`] : [],
  )
  return times.length === 0 ? undefined : times.join(' ')
}
