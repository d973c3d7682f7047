/**
 * The string ids of jobs: `j~TOPIC~GROUP~PARTITION~TOKEN`, followed by `~OFFSET` if the offset was known when the job was added. Pure.
 *
 * The *token* is random, and is also in a header of the job's record. It is the job's identity, so an id cannot name another job that later
 * gets the same offset. The token of a delayed or transactional job includes a time, near which its record is found.
 */
import type { Random } from '../../runtime/runtime.ts'
import { TidemarkError } from '../errors.ts'
import { validateGroupId } from '../naming/names.ts'

export interface JobRef {
  readonly topic: string
  readonly group: string
  readonly partition: number
  readonly token: string
  /** Undefined for a delayed or transactional job. */
  readonly offset?: number | undefined
}

const KINDS = { immediate: 'a', delayed: 'd', transactional: 't' } as const
const TIME_DIGITS = 9
const RANDOM_DIGITS = 12
const TOKEN = /^(?:a|[dt][\da-z]{9})[\w-]{12}$/
const ID = /^j~([\w.-]{1,249})~([\w.-]{1,2988})~(0|[1-9]\d{0,8})~((?:a|[dt][\da-z]{9})[\w-]{12})(?:~(0|[1-9]\d{0,15}))?$/

/** Unused random digits. Requesting them for each job would take longer than encoding its record. */
const RANDOM_POOLS = new WeakMap<Random, { text: string }>()

/** `timeMs` is the due time of a delayed job, or the timestamp of a transactional job's record. */
export function newToken(random: Random, kind: keyof typeof KINDS, timeMs: number): string {
  let pool = RANDOM_POOLS.get(random)
  if (!pool?.text) RANDOM_POOLS.set(random, (pool = { text: random.bytes(RANDOM_DIGITS * 192).toString('base64url') }))
  const digits = pool.text.slice(0, RANDOM_DIGITS)
  pool.text = pool.text.slice(RANDOM_DIGITS)
  return formatToken(kind, timeMs, digits)
}

export function formatToken(kind: keyof typeof KINDS, timeMs: number, digits: string): string {
  return KINDS[kind] + (kind === 'immediate' ? '' : Math.floor(timeMs).toString(36).padStart(TIME_DIGITS, '0')) + digits
}

export function isToken(text: string): boolean {
  return TOKEN.test(text)
}

/** Whether the job's id has a time instead of an offset. */
export function isTimedToken(token: string | undefined): token is string {
  return token !== undefined && token.length > 1 + RANDOM_DIGITS
}

export function isDelayedToken(token: string): boolean {
  return token.startsWith(KINDS.delayed)
}

export function timeOfToken(token: string): number {
  return Number.parseInt(token.slice(1, 1 + TIME_DIGITS), 36)
}

/** A number that sorts the jobs of a partition roughly by age. */
export function orderOfJob({ token, offset }: JobRef): number {
  return offset ?? timeOfToken(token)
}

export function formatJobId(job: JobRef): string {
  const { partition, token, offset } = job
  return `${queuePrefix(job)}~${partition}~${token}${isTimedToken(token) ? '' : `~${offset}`}`
}

/** The beginning of the ids of a queue. */
export function queuePrefix({ topic, group }: Pick<JobRef, 'topic' | 'group'>): string {
  if (group !== converted.group) converted = { group, escaped: escapeText(group) }
  return `j~${topic}~${converted.escaped}`
}

/** The last conversion. A list of dependencies has the same group thousands of times. */
let converted = { group: '', escaped: '' }

/** Writes each byte of a character that is not URL-safe as a dot and two hexadecimal digits. */
export function escapeText(text: string): string {
  return text.replaceAll(/[^\w-]+/g, (part) => Buffer.from(part).toString('hex').replaceAll(/../g, '.$&'))
}

/** Undefined unless `escapeText` produces `escaped`, so that a job has only one id. */
export function unescapeText(escaped: string): string | undefined {
  const text = escaped.replaceAll(/(?:\...)+/g, (hex) => Buffer.from(hex.replaceAll('.', ''), 'hex').toString())
  return escapeText(text) === escaped ? text : undefined
}

/** Undefined unless `escaped` stands for a valid group. */
export function queueNamed(topic: string, escaped: string): Pick<JobRef, 'topic' | 'group'> | undefined {
  if (escaped === converted.escaped) return { topic, group: converted.group }
  const group = unescapeText(escaped) ?? ''
  try {
    validateGroupId(group)
  } catch {
    return undefined
  }
  converted = { group, escaped }
  return { topic, group }
}

/** Throws `INVALID_REQUEST` unless `id` is a job id. */
export function parseJobId(id: unknown): JobRef {
  const [, topic = '', escaped = '', partition, token = '', digits] = (typeof id === 'string' && ID.exec(id)) || []
  const [group, offset] = [queueNamed(topic, escaped)?.group, digits === undefined ? undefined : Number(digits)]
  if (group !== undefined && (isTimedToken(token) ? offset === undefined : Number.isSafeInteger(offset)))
    return { topic, group, partition: Number(partition), token, offset }
  const given =
    typeof id === 'string' ? JSON.stringify(id.slice(0, 100)) : id instanceof Promise ? 'a promise' : `a value of type ${typeof id}`
  throw new TidemarkError('INVALID_REQUEST', `${given} is not a job id: use the string that adding the job has returned`, {
    outcome: 'failed',
  })
}

/** The beginning of a valid id, which is the same for all jobs of its queue. */
export function queueOfId(id: string): string {
  return id.slice(0, id.indexOf('~', id.indexOf('~', 2) + 1))
}

/** The beginning of a valid id, which is the same for all jobs of its queue and partition. */
export function partitionOfId(id: string): string {
  return id.slice(0, id.indexOf('~', queueOfId(id).length + 1))
}
