/**
 * Detects cron expressions and time zones that parse, but may mean a different time than their author intended. New schedules with them are
 * rejected, and existing schedules keep their meaning. Pure.
 */
import { TidemarkError } from '../../protocol/errors.ts'

interface Timing {
  readonly cron: string
  readonly zone: string
}

/**
 * Time zone abbreviations that have only one meaning, and are therefore accepted. Others are rejected, because `Intl` maps each to one of
 * its possible zones, such as BST to Dhaka and EST to Panama.
 */
const UNIQUE_ABBREVIATIONS = ['GMT', 'UCT', 'CET', 'EET', 'MET', 'WET', 'HST', 'JST']

/**
 * An ISO 8601 date and time. This is the only accepted expression with a colon, because the cron library reads any text with a colon as a
 * single date.
 */
const ISO_DATE_TIME = /^\d{4}-\d\d-\d\d[T ]\d\d:\d\d(:\d\d(\.\d+)?)?(Z|[+-]\d\d:?\d\d)?$/

/** Throws `INVALID_SCHEDULE` if the cron expression or the time zone is ambiguous. */
export function checkUnambiguous(timing: Timing): void {
  const reason = ambiguityOf(timing)
  if (reason !== undefined) throw new TidemarkError('INVALID_SCHEDULE', reason, { outcome: 'failed' })
}

/** Describes the ambiguity and how to resolve it. Undefined if there is none. */
export function ambiguityOf({ cron, zone }: Timing): string | undefined {
  if (/^[a-z]{2}t$/i.test(zone) && !UNIQUE_ABBREVIATIONS.includes(zone.toUpperCase()))
    return `the time zone abbreviation ${JSON.stringify(zone)} is ambiguous: use an IANA name such as Europe/London or America/New_York`
  const problem = cronProblem(cron.trim())
  return problem && `the cron expression ${JSON.stringify(cron)} ${problem}`
}

function cronProblem(cron: string): string | undefined {
  if (cron.includes(':'))
    return ISO_DATE_TIME.test(cron)
      ? undefined
      : 'contains a colon: write minute and hour as separate fields, as in "30 12 * * *" for 12:30'
  const fields = cron.split(/\s+/)
  if (!cron.includes('?') || fields.length < 5 || fields.length > 7) return undefined
  const [second = '', minute = '', hour = '', , month = '', weekday = '', year = ''] = fields.length === 5 ? ['0', ...fields] : fields
  // Detect Amazon EventBridge expressions. They have six fields but no seconds, and `?` in one of the day fields. Our six-field format
  // starts with seconds, so that `?` ends up in the hour or month field.
  if (fields.length === 6 && (hour === '?' || month === '?'))
    return 'is in the format of Amazon EventBridge, whose sixth field is the year. Here six fields begin with the second: remove the year, and write weekdays as names (MON-FRI)'
  if ([second, minute, hour, month, year].some((field) => field.includes('?')))
    return 'has "?" outside the day-of-month and day-of-week fields: use "*" or a value'
  // Look for weekdays given as numbers. A number after `#` or `/` is a count, not a weekday.
  if (/(^|[,+-])\d/.test(weekday))
    return 'has "?" and a numeric weekday. In Quartz and EventBridge 1 is Sunday, here it is Monday: write weekdays as names (MON-FRI)'
  return undefined
}
