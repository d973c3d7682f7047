/** Requests to partition leaders, with leader discovery and retries across failovers. */
import { fromErrorDetail } from '../protocol/error-wire.ts'
import { type ErrorCode, TidemarkError } from '../protocol/errors.ts'
import type { ErrorDetail } from '../protocol/gen/tidemark/v1/errors.ts'
import type { DeleteRecordsPartition, PartitionLogDescription } from '../protocol/gen/tidemark/v1/log.ts'
import type { TopicPartition } from '../protocol/ids.ts'
import type { ClusterClient } from './cluster-client.ts'
import { untilAborted, withRetries } from '../protocol/retry.ts'
import { leaderAddress, type TopicInfo } from './topic-metadata.ts'
import type { CallOptions, Connection } from './transport/transport.ts'

export interface LeaderCall {
  readonly signal?: AbortSignal | undefined
  /** The deadline for the call, including retries. Default: the client's request timeout. */
  readonly timeoutMs?: number | undefined
}

/** The timeout of one attempt, after which the leader is looked up again. */
const ATTEMPT_TIMEOUT_MS = 5000

/**
 * Retriable here, because the client's metadata has the partition and the leader's metadata may be lagging. If the topic was deleted, the
 * metadata refresh reports that.
 */
const METADATA_LAG_ERRORS: ReadonlySet<ErrorCode> = new Set(['UNKNOWN_TOPIC', 'UNKNOWN_PARTITION'])

/** Converts a leader's per-partition error. */
export function partitionError(detail: ErrorDetail): TidemarkError {
  return fromErrorDetail({ ...detail, retriable: detail.retriable || METADATA_LAG_ERRORS.has(detail.code as ErrorCode) })
}

export interface PartitionLogs {
  /** Sorted by partition. */
  readonly found: readonly PartitionLogDescription[]
  /** Partitions whose leader returned an error or timed out. */
  readonly failed: ReadonlyMap<number, TidemarkError>
}

/**
 * Describes the leader's log of each partition (default: all partitions). Throws `UNKNOWN_PARTITION`, `CANCELLED`, and topic-level errors.
 */
export async function describeLogs(
  client: ClusterClient,
  topic: string,
  control: LeaderCall & { readonly partitions?: readonly number[] | undefined },
): Promise<PartitionLogs> {
  const found = new Map<number, PartitionLogDescription>()
  let failed: ReadonlyMap<number, TidemarkError> = new Map()
  try {
    await retrying(client, topic, control, async () => {
      const info = await untilAborted(client.refresh(topic), control.signal)
      const requested = control.partitions ?? info.partitions.keys()
      const missing = [...requested].filter((partition) => !found.has(partition))
      failed = await describeOnLeaders(client, info, missing, found, control.signal)
      const [failure] = failed.values()
      if (failure !== undefined) throw failure
    })
  } catch (error) {
    if (![...failed.values()].some((failure) => failure === error)) throw error
  }
  return { found: [...found.values()].sort((a, b) => a.partition - b.partition), failed }
}

/** Queries the leaders and adds the results to `found`. Returns the errors of the remaining partitions. Throws `UNKNOWN_PARTITION`. */
async function describeOnLeaders(
  client: ClusterClient,
  info: TopicInfo,
  requested: readonly number[],
  found: Map<number, PartitionLogDescription>,
  signal: AbortSignal | undefined,
): Promise<ReadonlyMap<number, TidemarkError>> {
  const failed = new Map<number, TidemarkError>()
  const byNode = new Map<string, number[]>()
  for (const partition of requested) {
    try {
      const address = leaderAddress(info, partition)
      byNode.set(address, [...(byNode.get(address) ?? []), partition])
    } catch (caught) {
      const error = TidemarkError.from(caught)
      if (!error.retriable) throw error
      failed.set(partition, error)
    }
  }
  const send = async ([address, partitions]: readonly [string, readonly number[]]): Promise<void> => {
    try {
      const call = client.connection(address).call('describeLogs', { topics: [info.name] }, { timeoutMs: ATTEMPT_TIMEOUT_MS, signal })
      // A node describes all its replicas. Only the leader's result is used, and only once it has a high watermark.
      const results = new Map((await untilAborted(call, signal)).partitions.map((log) => [log.partition, log]))
      for (const partition of partitions) {
        const result = results.get(partition)
        if (result === undefined)
          failed.set(partition, new TidemarkError('UNAVAILABLE', `the response does not include ${info.name}-${partition}`))
        else if (result.error === undefined) found.set(partition, result)
        else failed.set(partition, partitionError(result.error))
      }
    } catch (caught) {
      for (const partition of partitions) failed.set(partition, TidemarkError.from(caught))
    }
  }
  await Promise.all([...byNode].map(send))
  return failed
}

/**
 * Deletes the records below an offset and returns the new log start offset. A delayed attempt is harmless, because it specifies the offset
 * and the topic id.
 */
export async function deleteRecords(
  client: ClusterClient,
  { topic, partition, beforeOffset }: { readonly topic: string; readonly partition: number; readonly beforeOffset: number },
  control: LeaderCall,
): Promise<number> {
  const { signal } = control
  return retrying(client, topic, control, async () => {
    const info = await untilAborted(client.refresh(topic), signal)
    const node = leaderAddress(info, partition)
    const target = { $case: 'beforeOffset', value: beforeOffset } as const
    const requested: DeleteRecordsPartition = { topic, topicId: info.topicId, partition, target }
    const call = client.connection(node).call('deleteRecords', { partitions: [requested] }, { timeoutMs: ATTEMPT_TIMEOUT_MS, signal })
    const [result] = (await untilAborted(call, signal)).partitions
    if (result?.error !== undefined) throw partitionError(result.error)
    return result?.logStartOffset ?? 0
  })
}

/** Calls the leader of a partition, and retries on the new leader after a failover. */
export function callLeader<Result>(
  client: ClusterClient,
  { topic, partition }: TopicPartition,
  control: LeaderCall,
  send: (connection: Connection, options: CallOptions) => Promise<Result>,
): Promise<Result> {
  const { signal } = control
  return retrying(client, topic, control, async () => {
    const node = leaderAddress(await untilAborted(client.refresh(topic), signal), partition)
    return untilAborted(send(client.connection(node), { timeoutMs: ATTEMPT_TIMEOUT_MS, signal }), signal)
  })
}

function retrying<Result>(
  client: ClusterClient,
  topic: string,
  { signal, timeoutMs = client.requestTimeoutMs }: LeaderCall,
  attempt: () => Promise<Result>,
): Promise<Result> {
  const deadlineMs = client.runtime.clock.monotonic() + timeoutMs
  return withRetries(client.runtime, deadlineMs, signal, async () => {
    try {
      return await attempt()
    } catch (error) {
      client.invalidateLeaders(topic)
      throw error
    }
  })
}
