/** The filter, ordering and limits that a queue worker requests. Clients and nodes validate them with the same code. */
import { TidemarkError } from '../errors.ts'
import { parseDuration } from '../text/units.ts'

/** The index of an ordering is its number in the enum `JobOrder`. */
export const ORDERINGS = ['none', 'key', 'latest'] as const

export type Ordering = (typeof ORDERINGS)[number]

export interface JobLimits {
  /** Maximum number of leased jobs with the same key. 0: no limit. */
  readonly perKey: number
  /** The time between job starts that the rate limit allows. 0: no limit. */
  readonly startIntervalMs: number
  /** Maximum number of leased jobs across all partitions. 0: no limit. */
  readonly concurrency: number
  /** Like `startIntervalMs`, for the jobs of each key. Undefined: no limit. */
  readonly keyIntervalMs?: number | undefined
  /** Whether keys take turns even without a limit per key. */
  readonly isFair?: boolean | undefined
  /** The queues that share the rate limit, the concurrency limit and pauses, in order of priority. A weight of 0 means strict order. */
  readonly sharedBy?: readonly { readonly group: string; readonly topic: string; readonly weight: number }[] | undefined
}

export interface WorkerPolicy extends JobLimits {
  /** The conditions of the filter that the worker expects its queue to have. Empty: it accepts the queue's filter. */
  readonly filter: readonly string[]
  /** True for `ordering: 'latest'`. */
  readonly isLatest: boolean
}

export const PER_KEY_MAX = 10_000
export const CONCURRENCY_MAX = 1_000_000
export const WEIGHT_MAX = 1_000_000
/** The longest pause that a rate-limited job can request. */
export const PAUSE_MAX_MS = 86_400_000
export const START_INTERVAL_MIN_MS = 0.001
export const START_INTERVAL_MAX_MS = 86_400_000

const LIMIT_NAMES = 'perKey, rate, ratePerKey or concurrency'

type ErrorCode = 'USAGE' | 'INVALID_REQUEST'

/** Returns the policy of a worker, or undefined if the worker uses none of its features. */
export function policyOf(filter: readonly string[], ordering: Ordering, limits: JobLimits): WorkerPolicy | undefined {
  const isLatest = ordering === 'latest'
  const { perKey, startIntervalMs, concurrency, sharedBy, keyIntervalMs, isFair } = limits
  const hasLimits = perKey > 0 || startIntervalMs !== 0 || concurrency > 0 || (sharedBy ?? keyIntervalMs ?? isFair) !== undefined
  return filter.length > 0 || isLatest || hasLimits ? { filter, isLatest, ...limits } : undefined
}

/** Parses the options `limits` and `fair`. Throws an error with `code` if one is invalid. */
export function parseLimits(
  { limits = {}, fair }: { readonly limits?: unknown; readonly fair?: unknown },
  ordering: Ordering,
  code: ErrorCode,
): JobLimits {
  const invalid = (message: string): TidemarkError => new TidemarkError(code, message, { outcome: 'failed' })
  if (typeof limits !== 'object' || limits === null || Array.isArray(limits))
    throw invalid(`limits is ${shown(limits)}, expected an object with ${LIMIT_NAMES}`)
  const { perKey, rate, ratePerKey, concurrency, ...others } = limits as Record<string, unknown>
  const [unknown] = Object.keys(others)
  if (unknown !== undefined) throw invalid(`unknown limit ${shown(unknown)}, expected ${LIMIT_NAMES}`)
  const countOf = (name: string, value: unknown, max: number): number => {
    if (value === undefined) return 0
    if (typeof value === 'number' && Number.isInteger(value) && value >= 1 && value <= max) return value
    throw invalid(`limits.${name} is ${shown(value)}, expected a whole number from 1 to ${max}`)
  }
  const rateOf = (name: string, value: unknown): number | undefined => {
    if (value === undefined || intervalOf(value) !== undefined) return intervalOf(value)
    const expected = 'a number of jobs per period from 1/d to 1000000/s, such as 10/s, 60/m or 100/15m'
    throw invalid(`limits.${name} is ${shown(value)}, expected ${expected}`)
  }
  const counts = { perKey: countOf('perKey', perKey, PER_KEY_MAX), concurrency: countOf('concurrency', concurrency, CONCURRENCY_MAX) }
  if (perKey !== undefined && ordering !== 'none')
    throw invalid(`limits.perKey cannot be combined with ordering '${ordering}', which already runs one job of a key at a time`)
  const [startIntervalMs = 0, keyIntervalMs] = [rateOf('rate', rate), rateOf('ratePerKey', ratePerKey)]
  if (keyIntervalMs !== undefined && keyIntervalMs < startIntervalMs)
    throw invalid(`limits.ratePerKey (${shown(ratePerKey)}) is higher than limits.rate (${shown(rate)}), which covers all keys together`)
  if (fair !== undefined && typeof fair !== 'boolean') throw invalid(`fair is ${shown(fair)}, expected true or false`)
  if (fair === false && (perKey ?? ratePerKey) !== undefined)
    throw invalid('fair is false, but keys always take turns under a limit per key')
  return { ...counts, startIntervalMs, ...(keyIntervalMs !== undefined && { keyIntervalMs }), ...(fair === true && { isFair: true }) }
}

/** The time between job starts at a rate such as `60/m`. Undefined if the rate is malformed or out of range. */
function intervalOf(rate: unknown): number | undefined {
  const match = typeof rate === 'string' ? /^(\d{1,12})\/(\d{0,6})(ms|s|m|h|d)$/.exec(rate) : null
  if (match === null) return undefined
  const intervalMs = parseDuration(`${match[2] || 1}${match[3]}`, 'limits.rate') / Number(match[1])
  return intervalMs >= START_INTERVAL_MIN_MS && intervalMs <= START_INTERVAL_MAX_MS ? intervalMs : undefined
}

function shown(value: unknown): string {
  return typeof value === 'string' ? JSON.stringify(value.slice(0, 80)) : Array.isArray(value) ? 'an array' : String(value)
}
