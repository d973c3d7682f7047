/** Limits and validation for delayed records. */
import { TidemarkError } from '../errors.ts'
import { isoOf, parseTime, type Time } from '../text/times.ts'
import { type Duration, parseDuration } from '../text/units.ts'

/** The maximum delay of a record: ten years. A longer delay is almost certainly in the wrong unit. */
export const DELAY_MAX_MS: number = 3653 * 86_400_000

/** The maximum number of delayed records per request. */
export const DELAYED_RECORDS_MAX = 1000

export function delayTooLongError(dueMs: number): TidemarkError {
  return new TidemarkError('INVALID_TIMESTAMP', `cannot delay a record until ${isoOf(dueMs)}: at most ten years are allowed`, {
    outcome: 'failed',
  })
}

/** When a delayed record is due, according to the local clock. */
export interface DueTime {
  readonly atMs: number
  /** The requested delay. Undefined if the record specifies `deliverAt` instead of `delay`. */
  readonly delayMs: number | undefined
}

/** The earliest accepted `deliverAt`. An earlier value is almost certainly a duration or in the wrong unit. */
const DELIVER_AT_MIN_MS = Date.UTC(2000)

/**
 * Computes when a record is due from its `delay` or `deliverAt`, and throws if either is invalid. Returns undefined if the record is not
 * delayed or is already due.
 */
export function dueTimeOf(
  { delay, deliverAt }: { readonly delay?: Duration | undefined; readonly deliverAt?: Time | undefined },
  nowMs: number,
): DueTime | undefined {
  if (delay === undefined && deliverAt === undefined) return undefined
  if (delay !== undefined && deliverAt !== undefined)
    throw new TidemarkError('USAGE', 'a record has both delay and deliverAt: specify only one', { outcome: 'failed' })
  const atMs = delay === undefined ? parseTime(deliverAt as Time, nowMs) : nowMs + delayOf(delay)
  if (atMs < DELIVER_AT_MIN_MS)
    throw new TidemarkError(
      'INVALID_TIMESTAMP',
      `deliverAt is in ${new Date(atMs).getUTCFullYear()}: use delay for a time relative to now`,
      {
        outcome: 'failed',
      },
    )
  if (atMs - nowMs > DELAY_MAX_MS) throw delayTooLongError(atMs)
  return atMs <= nowMs ? undefined : { atMs, delayMs: delay === undefined ? undefined : Math.round(atMs - nowMs) }
}

function delayOf(delay: Duration): number {
  try {
    return parseDuration(delay, 'delay')
  } catch (error) {
    const isPast = Number.parseFloat(String(delay)) < 0
    const message = isPast ? `delay is ${JSON.stringify(delay)}: it must not be negative` : (error as Error).message
    throw new TidemarkError('USAGE', message, { cause: error, outcome: 'failed' })
  }
}
