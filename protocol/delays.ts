/** How long records may wait until they are written, and how many are sent at once. */
import { TidemarkError } from './errors.ts'
import { isoOf, parseTime, type Time } from './times.ts'
import { type Duration, parseDuration } from './units.ts'

/** Ten years: who asks for more has mistaken the unit. */
export const DELAY_MAX_MS: number = 3653 * 86_400_000

/** In one request. */
export const DELAYED_RECORDS_MAX = 1000

export function tooFarAhead(dueMs: number): TidemarkError {
  return new TidemarkError('INVALID_TIMESTAMP', `a record cannot wait until ${isoOf(dueMs)}: at most ten years are allowed`, {
    outcome: 'failed',
  })
}

/** When a delayed record is due, by the clock of this machine. */
export interface DueTime {
  readonly atMs: number
  /** Undefined: the record has a `deliverAt`. */
  readonly delayMs: number | undefined
}

/** Nobody has a date of delivery before that: it is a duration, or a number in another unit. */
const DELIVER_AT_MIN_MS = Date.UTC(2000)

/** Undefined when the record is due already, as a reminder may be that is sent late. Throws what is wrong with the time. */
export function dueTimeOf(
  { delay, deliverAt }: { readonly delay?: Duration | undefined; readonly deliverAt?: Time | undefined },
  nowMs: number,
): DueTime | undefined {
  if (delay === undefined && deliverAt === undefined) return undefined
  if (delay !== undefined && deliverAt !== undefined)
    throw new TidemarkError('USAGE', 'a record has delay and deliverAt: one of them says when it is due', { outcome: 'failed' })
  const atMs = delay === undefined ? parseTime(deliverAt as Time, nowMs) : nowMs + delayOf(delay)
  if (atMs < DELIVER_AT_MIN_MS)
    throw new TidemarkError('INVALID_TIMESTAMP', `deliverAt is in ${new Date(atMs).getUTCFullYear()}: for a time from now on use delay`, {
      outcome: 'failed',
    })
  if (atMs - nowMs > DELAY_MAX_MS) throw tooFarAhead(atMs)
  return atMs <= nowMs ? undefined : { atMs, delayMs: delay === undefined ? undefined : Math.round(atMs - nowMs) }
}

function delayOf(delay: Duration): number {
  try {
    return parseDuration(delay, 'delay')
  } catch (error) {
    const isPast = Number.parseFloat(String(delay)) < 0
    const message = isPast ? `delay is ${JSON.stringify(delay)}: a record cannot be written in the past` : (error as Error).message
    throw new TidemarkError('USAGE', message, { cause: error, outcome: 'failed' })
  }
}
