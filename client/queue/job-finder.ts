/** Finds jobs by their keys. */
import { TidemarkError } from '../../protocol/errors.ts'
import type { FindJobsResponse } from '../../protocol/gen/tidemark/v1/queues.ts'
import { BACKOFF_MAX_MS, sleep } from '../../protocol/retry.ts'
import { mapConcurrently } from '../../runtime/concurrently.ts'
import type { ClusterClient } from '../cluster-client.ts'
import { withJson } from '../json-form.ts'
import type { QueueName } from './types.ts'

const CONCURRENT_QUEUES = 4

/** The node itself retries during a failover before it responds. */
const ATTEMPT_TIMEOUT_MS = 30_000

/** The options of `queues.find`. Without `topic` and `group`, it searches all queues whose jobs the user may read. */
export interface FindJobsOptions extends Partial<QueueName> {
  readonly key: string | Uint8Array
  readonly signal?: AbortSignal
}

/** An unfinished or failed job. */
export interface FoundJob extends QueueName {
  /** `delayed`: waiting for its due time or a retry. `failed`: it has an unresolved dead letter. */
  readonly state: 'waiting' | 'delayed' | 'running' | 'failed'
  /** The id that `add` has returned. Undefined if the record was sent in another way, or was redriven. */
  readonly id: string | undefined
  /** Undefined for a delayed record whose partition is chosen when it is due. */
  readonly partition: number | undefined
  /** Undefined for a delayed record. */
  readonly offset: bigint | undefined
  /** When a delayed record is due, in milliseconds since 1970. */
  readonly dueAt: number | undefined
  /** How many times the job has been delivered. */
  readonly attempts: number
  /** Why the job has failed. Empty in other states. */
  readonly reason: string
  readonly value: Buffer | null
}

/** The number of a key's unfinished jobs, without its delayed records. */
export interface KeyBacklog {
  /** Null for the jobs without a key. */
  readonly key: Buffer | null
  readonly jobs: number
}

/** With `skipsDenied`, omits the queues whose topics the user may not read. */
export async function findJobs(client: ClusterClient, queues: readonly QueueName[], options: FindJobsOptions, skipsDenied: boolean) {
  const findIn = async (queue: QueueName): Promise<FoundJob[]> => {
    const found: FoundJob[] = []
    for await (const { jobs } of pagesOf(client, queue, Buffer.from(options.key), options.signal))
      for (const { state, id, partition, offset, dueMs, attempts, reason, value = null } of jobs) {
        const position = { partition, offset: offset === undefined ? undefined : BigInt(offset) }
        found.push(withJson({ ...queue, state: state as FoundJob['state'], id, ...position, dueAt: dueMs, attempts, reason, value }))
      }
    return found
  }
  const lists = await mapConcurrently(queues, CONCURRENT_QUEUES, (queue) =>
    findIn(queue).catch((error: unknown) => {
      if (skipsDenied && TidemarkError.from(error).code === 'TOPIC_AUTHORIZATION_FAILED') return []
      throw error
    }),
  )
  return lists.flat()
}

export async function largestBacklogs(client: ClusterClient, queue: QueueName, max: number, signal?: AbortSignal): Promise<KeyBacklog[]> {
  const counts = new Map<string | undefined, number>()
  for await (const { keys } of pagesOf(client, queue, undefined, signal))
    for (const { key, count } of keys) counts.set(key?.toString('latin1'), (counts.get(key?.toString('latin1')) ?? 0) + count)
  const largest = [...counts].sort(([, a], [, b]) => b - a).slice(0, max)
  return largest.map(([key, jobs]) => withJson({ key: key === undefined ? null : Buffer.from(key, 'latin1'), jobs }))
}

async function* pagesOf(
  client: ClusterClient,
  queue: QueueName,
  key: Buffer | undefined,
  signal?: AbortSignal,
): AsyncGenerator<FindJobsResponse> {
  let cursor = ''
  do {
    const page = await client.call('findJobs', { ...queue, key, cursor }, { signal, attemptTimeoutMs: ATTEMPT_TIMEOUT_MS })
    yield page
    if (cursor !== '' && page.nextCursor === cursor) await sleep(BACKOFF_MAX_MS, client.runtime.timers, signal)
    cursor = page.nextCursor
  } while (cursor !== '')
}
