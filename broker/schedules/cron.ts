/**
 * Computes the run times of a cron expression. This file and the cron library are loaded on first use.
 *
 * An expression that matches every hour is treated as an interval, and keeps running through a daylight-saving change. Any other expression
 * specifies local times: a time that is skipped runs when the clocks change, and a time that occurs twice runs on its first occurrence.
 *
 * The library's own rule for this (`fixedTimeRule`) does not handle steps (`0 0-12/2 * * *`) or a skipped interval that ends at midnight.
 * The library therefore only enumerates the local times, and this file converts them to instants.
 */
import { Cron, CronPattern } from 'croner'
import { TidemarkError } from '../../protocol/errors.ts'

const DAY_MS = 86_400_000

/** A zone's offset from UTC at an instant, in milliseconds. */
type OffsetAt = (ms: number) => number

/** The first run after `afterMs`, or undefined if there is none. Throws `INVALID_SCHEDULE` for an invalid expression or zone. */
export function nextRun(cron: string, zone: string, afterMs: number): number | undefined {
  // Time zone conversions take most of the time, and UTC needs none.
  const isUtc = zone === 'UTC'
  const offsetAt = isUtc ? () => 0 : offsetsOf(zone)
  try {
    const isSingleDate = cron.includes(':')
    if (isSingleDate || (!isUtc && new CronPattern(cron).hour.every(Boolean)))
      return new Cron(cron, { timezone: zone, paused: true }).nextRun(new Date(afterMs))?.getTime()
    const localTimes = new Cron(cron, { utcOffset: 0, paused: true })
    for (let local = localTimes.nextRun(new Date(afterMs + offsetAt(afterMs))); local !== null; local = localTimes.nextRun(local)) {
      const runMs = firstInstantAt(local.getTime(), offsetAt)
      if (runMs > afterMs) return runMs
    }
    return undefined
  } catch (error) {
    const reason = (error as Error).message.replace(/^Cron\w+: /, '')
    throw new TidemarkError('INVALID_SCHEDULE', `invalid cron expression ${JSON.stringify(cron)}: ${reason}`, {
      cause: error,
      outcome: 'failed',
    })
  }
}

/** The first instant at which the zone's clocks show `localMs` or a later time. */
function firstInstantAt(localMs: number, offsetAt: OffsetAt): number {
  const [before, after] = [offsetAt(localMs - DAY_MS), offsetAt(localMs + DAY_MS)]
  if (before === after) return localMs - before
  for (const offset of [before, after]) if (offsetAt(localMs - offset) === offset) return localMs - offset
  // This local time does not exist, because a clock change skips it. Binary-search for the instant of that change.
  let [from, to] = [localMs - after, localMs - before]
  while (to - from > 1) {
    const middle = Math.floor((from + to) / 2)
    if (offsetAt(middle) === before) from = middle
    else to = middle
  }
  return to
}

function offsetsOf(zone: string): OffsetAt {
  const format = offsetFormat(zone)
  return (ms) => {
    const [, sign, hours = 0, minutes = 0] = /GMT([+-])(\d\d):(\d\d)/.exec(format.format(ms)) ?? []
    return (sign === '-' ? -1 : 1) * (Number(hours) * 60 + Number(minutes)) * 60_000
  }
}

function offsetFormat(zone: string): Intl.DateTimeFormat {
  try {
    return new Intl.DateTimeFormat('en', { timeZone: zone, timeZoneName: 'longOffset' })
  } catch (error) {
    const message = `unknown time zone ${JSON.stringify(zone)}: use an IANA name such as Europe/Berlin`
    throw new TidemarkError('INVALID_SCHEDULE', message, { cause: error, outcome: 'failed' })
  }
}
