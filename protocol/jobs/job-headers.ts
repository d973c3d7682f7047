/** The record headers that carry the options of a job. Any producer can set them. Pure. */
import type { HeaderEntry } from '../records/batch-builder.ts'
import { TidemarkError } from '../errors.ts'
import { PRIORITY_HEADER, PRIORITY_MAX, parsePriority } from '../records/priorities.ts'
import { CUSTOM_ID_BYTES_MAX } from './custom-ids.ts'
import { isToken, parseJobId, queueOfId } from './job-ids.ts'

export const JOB_HEADER_PREFIX = 'tidemark-job-'

export const JOB_HEADERS = {
  /** `TOKEN~TOPIC`. In any other topic, the record is a copy, and its options do not apply. */
  id: 'tidemark-job-id',
  dedupe: 'tidemark-job-dedupe',
  /** In milliseconds since 1970. */
  expires: 'tidemark-job-expires',
  /** Job ids, separated by commas. An entry that begins with `~` has the topic and the group of the previous entry. */
  after: 'tidemark-job-after',
  /** `fail` or `run`. */
  ifDependencyFails: 'tidemark-job-if-dependency-fails',
  priority: PRIORITY_HEADER,
  /** Valid only together with `id`. */
  customId: 'tidemark-job-custom-id',
} as const

export const DEPENDENCIES_MAX = 10_000
export const DEDUPE_BYTES_MAX = 1024

const OPTION_NAMES: readonly string[] = Object.values(JOB_HEADERS)

/** Two of `DEAD_HEADERS`. A dead letter has both, and a redriven record only the second. */
const DEAD_TOPIC = 'tidemark-dead-topic'
const DEAD_COUNT = 'tidemark-dead-count'

export interface JobHeaders {
  readonly token?: string | undefined
  /** For a redriven record, the token and the custom id of its original. */
  readonly originalToken?: string | undefined
  readonly originalCustomId?: string | undefined
  readonly customId?: string | undefined
  readonly dedupe?: Buffer | undefined
  readonly expiresMs?: number | undefined
  /** The ids of the dependencies. */
  readonly after: readonly string[]
  readonly runsAfterFailure: boolean
  /** Undefined for the priority 0. */
  readonly priority?: number | undefined
}

/** Returns the headers of a new job. Those that the application has copied from another job or a dead letter are replaced. */
export function withJobHeaders(given: readonly HeaderEntry[], topic: string, token: string, job: JobHeaders): HeaderEntry[] {
  const headers = given.filter(([name]) => !OPTION_NAMES.includes(name) && !name.startsWith('tidemark-dead-'))
  headers.push([JOB_HEADERS.id, Buffer.from(`${token}~${topic}`)])
  if (job.customId !== undefined) headers.push([JOB_HEADERS.customId, Buffer.from(job.customId)])
  if (job.dedupe !== undefined) headers.push([JOB_HEADERS.dedupe, job.dedupe])
  if (job.expiresMs !== undefined) headers.push([JOB_HEADERS.expires, Buffer.from(String(job.expiresMs))])
  if (job.priority !== undefined) headers.push([JOB_HEADERS.priority, Buffer.from(String(job.priority))])
  if (job.after.length === 0) return headers
  const lists = Array.from(Map.groupBy(job.after, queueOfId), ([queue, ids]) => queue + ids.map((id) => id.slice(queue.length)).join())
  headers.push([JOB_HEADERS.after, Buffer.from(lists.join())])
  if (job.runsAfterFailure) headers.push([JOB_HEADERS.ifDependencyFails, Buffer.from('run')])
  return headers
}

/**
 * Reads the options of a record in `topic`. Returns undefined if it has none, and throws `INVALID_RECORD` if one is malformed. A redriven
 * record is a new job that was explicitly requested, so it keeps only its dependencies and its priority.
 */
export function parseJobHeaders(headers: readonly HeaderEntry[], topic: string): JobHeaders | undefined {
  if (headers.length === 0) return undefined
  const values: (Buffer | undefined)[] = []
  let isRedriven = false
  let error: TidemarkError | undefined
  for (const [name, value] of headers) {
    if (name === DEAD_TOPIC) return undefined
    isRedriven ||= name === DEAD_COUNT
    const at = OPTION_NAMES.indexOf(name)
    if (at < 0) continue
    if (value?.length && values[at] === undefined) values[at] = value
    else error ??= malformed(name, value?.length ? 'the record has it twice' : 'it is empty')
  }
  if (error !== undefined) throw error
  if (values.length === 0) return undefined
  const [id, dedupe, expiry, dependencies, onFailure, urgency, custom] = values
  const owned = id && splitId(id)
  if (id !== undefined && owned === undefined) throw malformed(JOB_HEADERS.id, 'only tidemark sets it')
  if (owned !== undefined && owned.topic !== topic) return undefined
  const policy = onFailure?.toString() ?? 'fail'
  if (policy !== 'fail' && policy !== 'run') throw malformed(JOB_HEADERS.ifDependencyFails, 'expected fail or run')
  const [after, runsAfterFailure] = [dependencies ? dependenciesOf(dependencies) : [], policy === 'run']
  const level = urgency === undefined ? 0 : parsePriority(urgency)
  if (level === undefined) throw malformed(JOB_HEADERS.priority, `expected a whole number from 0 to ${PRIORITY_MAX} as decimal text`)
  const priority = level || undefined
  if (isRedriven) return { originalToken: owned?.token, originalCustomId: custom?.toString(), after, runsAfterFailure, priority }
  if (dedupe !== undefined && dedupe.length > DEDUPE_BYTES_MAX) throw malformed(JOB_HEADERS.dedupe, `it exceeds ${DEDUPE_BYTES_MAX} bytes`)
  if (custom !== undefined && (owned === undefined || dedupe !== undefined || custom.length > CUSTOM_ID_BYTES_MAX))
    throw malformed(JOB_HEADERS.customId, 'only tidemark sets it')
  const expires = expiry?.toString()
  if (expires !== undefined && !/^[1-9]\d{11,13}$/.test(expires))
    throw malformed(JOB_HEADERS.expires, 'expected milliseconds since 1970 as decimal text')
  const expiresMs = expires === undefined ? undefined : Number(expires)
  return { token: owned?.token, customId: custom?.toString(), dedupe, expiresMs, after, runsAfterFailure, priority }
}

/** Like `parseJobHeaders`, but ignores malformed options. The queue dead-letters such a job. */
export function validJobHeaders(headers: readonly HeaderEntry[], topic: string): JobHeaders | undefined {
  try {
    return parseJobHeaders(headers, topic)
  } catch {
    return undefined
  }
}

/** The token of a record in `topic`, without parsing its other options. Undefined unless the record was written by adding a job. */
export function tokenOf(headers: readonly HeaderEntry[], topic: string): string | undefined {
  const id = headers.find(([name]) => name === JOB_HEADERS.id)?.[1]
  const owned = id && splitId(id)
  return owned?.topic === topic && !headers.some(([name]) => name === DEAD_COUNT) ? owned.token : undefined
}

function splitId(value: Buffer): { readonly token: string; readonly topic: string } | undefined {
  const text = value.toString()
  const token = text.slice(0, Math.max(0, text.indexOf('~')))
  return isToken(token) ? { token, topic: text.slice(token.length + 1) } : undefined
}

function dependenciesOf(value: Buffer): string[] {
  const entries = value.toString().split(',', DEPENDENCIES_MAX + 1)
  if (entries.length > DEPENDENCIES_MAX) throw malformed(JOB_HEADERS.after, `it lists more than ${DEPENDENCIES_MAX} jobs`)
  let queue = ''
  return entries.map((entry) => {
    const id = entry.startsWith('~') ? queue + entry : entry.trim()
    try {
      parseJobId(id)
    } catch (error) {
      throw malformed(JOB_HEADERS.after, (error as Error).message)
    }
    queue = queueOfId(id)
    return id
  })
}

export function malformed(name: string, problem: string): TidemarkError {
  return new TidemarkError('INVALID_RECORD', `the header ${name} is malformed: ${problem}`, { outcome: 'failed' })
}
