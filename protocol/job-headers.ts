/** The record headers that carry the options of a job. Any producer can set them. Pure. */
import type { HeaderEntry } from './batch-builder.ts'
import { TidemarkError } from './errors.ts'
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
} as const

export const DEPENDENCIES_MAX = 10_000
export const DEDUPE_BYTES_MAX = 1024

const OPTION_NAMES: ReadonlySet<string> = new Set(Object.values(JOB_HEADERS))

/** Two of `DEAD_HEADERS`. A dead letter has both, and a redriven record only the second. */
const DEAD_TOPIC = 'tidemark-dead-topic'
const DEAD_COUNT = 'tidemark-dead-count'

export interface JobHeaders {
  readonly token?: string | undefined
  readonly dedupe?: Buffer | undefined
  readonly expiresMs?: number | undefined
  /** The ids of the dependencies. */
  readonly after: readonly string[]
  readonly runsAfterFailure: boolean
}

/** Returns the headers of a new job. Those that the application has copied from another job or a dead letter are replaced. */
export function withJobHeaders(given: readonly HeaderEntry[], topic: string, token: string, job: JobHeaders): HeaderEntry[] {
  const headers = given.filter(([name]) => !OPTION_NAMES.has(name) && !name.startsWith('tidemark-dead-'))
  headers.push([JOB_HEADERS.id, Buffer.from(`${token}~${topic}`)])
  if (job.dedupe !== undefined) headers.push([JOB_HEADERS.dedupe, job.dedupe])
  if (job.expiresMs !== undefined) headers.push([JOB_HEADERS.expires, Buffer.from(String(job.expiresMs))])
  if (job.after.length === 0) return headers
  const lists = Array.from(Map.groupBy(job.after, queueOfId), ([queue, ids]) => queue + ids.map((id) => id.slice(queue.length)).join())
  headers.push([JOB_HEADERS.after, Buffer.from(lists.join())])
  if (job.runsAfterFailure) headers.push([JOB_HEADERS.ifDependencyFails, Buffer.from('run')])
  return headers
}

/**
 * Reads the options of a record in `topic`. Returns undefined if it has none, and throws `INVALID_RECORD` if one is malformed. A redriven
 * record is a new job that was explicitly requested, so it keeps only its dependencies.
 */
export function parseJobHeaders(headers: readonly HeaderEntry[], topic: string): JobHeaders | undefined {
  if (!headers.some(([name]) => OPTION_NAMES.has(name)) || headers.some(([name]) => name === DEAD_TOPIC)) return undefined
  const [token, owner] = valueOf(headers, JOB_HEADERS.id)?.toString().split('~') ?? []
  if (token !== undefined && (owner === undefined || !isToken(token))) throw malformed(JOB_HEADERS.id, 'only tidemark sets it')
  if (owner !== undefined && owner !== topic) return undefined
  const policy = valueOf(headers, JOB_HEADERS.ifDependencyFails)?.toString() ?? 'fail'
  if (policy !== 'fail' && policy !== 'run') throw malformed(JOB_HEADERS.ifDependencyFails, 'expected fail or run')
  const [after, runsAfterFailure] = [dependenciesOf(valueOf(headers, JOB_HEADERS.after)), policy === 'run']
  if (headers.some(([name]) => name === DEAD_COUNT)) return { after, runsAfterFailure }
  const dedupe = valueOf(headers, JOB_HEADERS.dedupe)
  if (dedupe !== undefined && dedupe.length > DEDUPE_BYTES_MAX) throw malformed(JOB_HEADERS.dedupe, `it exceeds ${DEDUPE_BYTES_MAX} bytes`)
  const expires = valueOf(headers, JOB_HEADERS.expires)?.toString()
  if (expires !== undefined && !/^[1-9]\d{11,13}$/.test(expires))
    throw malformed(JOB_HEADERS.expires, 'expected milliseconds since 1970 as decimal text')
  return { token, dedupe, expiresMs: expires === undefined ? undefined : Number(expires), after, runsAfterFailure }
}

/** The token of a record in `topic`, without parsing its other options. Undefined unless the record was written by adding a job. */
export function tokenOf(headers: readonly HeaderEntry[], topic: string): string | undefined {
  const [token = '', owner] =
    headers
      .find(([name]) => name === JOB_HEADERS.id)?.[1]
      ?.toString()
      .split('~') ?? []
  return owner === topic && isToken(token) && !headers.some(([name]) => name === DEAD_COUNT) ? token : undefined
}

function valueOf(headers: readonly HeaderEntry[], wanted: string): Buffer | undefined {
  let found: Buffer | undefined
  for (const [name, value] of headers) {
    if (name !== wanted) continue
    if (found !== undefined) throw malformed(name, 'the record has it twice')
    if (value === null || value.length === 0) throw malformed(name, 'it is empty')
    found = value
  }
  return found
}

function dependenciesOf(value: Buffer | undefined): string[] {
  const entries = value?.toString().split(',', DEPENDENCIES_MAX + 1) ?? []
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

function malformed(name: string, problem: string): TidemarkError {
  return new TidemarkError('INVALID_RECORD', `the header ${name} is malformed: ${problem}`, { outcome: 'failed' })
}
