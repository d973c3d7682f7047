/** Requests to partition leaders, with leader discovery and retries across failovers. */
import { fromErrorDetail } from '../protocol/grpc/error-wire.ts'
import { type ErrorCode, TidemarkError } from '../protocol/errors.ts'
import type { ErrorDetail } from '../protocol/gen/tidemark/v1/errors.ts'
import type { DeleteRecordsPartition, PartitionLogDescription } from '../protocol/gen/tidemark/v1/log.ts'
import type { TopicPartition } from '../protocol/naming/ids.ts'
import type { Attempts } from './admin/changes.ts'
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
 * Errors from a leader that are retried although they are normally fatal. The client's metadata contains the partition, so the leader's
 * metadata may just be lagging. If the topic really was deleted, the next metadata refresh fails the call.
 */
const METADATA_LAG_ERRORS: ReadonlySet<ErrorCode> = new Set(['UNKNOWN_TOPIC', 'UNKNOWN_PARTITION'])

/** Converts a leader's per-partition error to a `TidemarkError`, and marks it as retriable if lagging metadata could have caused it. */
export function partitionError(detail: ErrorDetail): TidemarkError {
  return fromErrorDetail({ ...detail, retriable: detail.retriable || METADATA_LAG_ERRORS.has(detail.code as ErrorCode) })
}

export interface PartitionLogs {
  /** The logs that were described successfully, sorted by partition. */
  readonly found: readonly PartitionLogDescription[]
  /** Partitions whose leader returned an error or timed out. */
  readonly failed: ReadonlyMap<number, TidemarkError>
}

/**
 * Describes the leader's log of each partition (default: all partitions). Partitions whose leader fails or times out are returned in
 * `failed`. Throws if a partition does not exist, the call is cancelled, or the topic's metadata cannot be fetched.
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

/**
 * Requests the log descriptions from the partition leaders and adds them to `found`. Returns the errors of the partitions that failed.
 * Throws `UNKNOWN_PARTITION` if a partition does not exist.
 */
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
      const targets = partitions.map((partition) => ({ topic: info.name, partition }))
      const response = await client.callAt(address, targets, signal, (connection, own) =>
        connection.call('describeLogs', { topics: [info.name] }, { timeoutMs: ATTEMPT_TIMEOUT_MS, signal: own }),
      )
      // The response describes all of the node's replicas of the topic. Use only the partitions that this node leads. A new leader's result
      // is usable only once it knows its high watermark.
      const results = new Map(response.partitions.map((log) => [log.partition, log]))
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
 * Deletes the records below an offset and returns the new log start offset. An attempt that arrives late cannot delete newer records,
 * because the request specifies the offset and the topic id.
 */
export async function deleteRecords(
  client: ClusterClient,
  { topic, partition, beforeOffset }: { readonly topic: string; readonly partition: number; readonly beforeOffset: number },
  attempts: Attempts,
): Promise<number> {
  const { signal } = attempts
  return retrying(client, topic, attempts, async () => {
    const info = await untilAborted(client.refresh(topic), signal)
    const node = leaderAddress(info, partition)
    const target = { $case: 'beforeOffset', value: beforeOffset } as const
    const requested: DeleteRecordsPartition = { topic, topicId: info.topicId, partition, target }
    return attempts.record(async () => {
      const call = client.connection(node).call('deleteRecords', { partitions: [requested] }, { timeoutMs: ATTEMPT_TIMEOUT_MS, signal })
      const [result] = (await untilAborted(call, signal)).partitions
      if (result?.error !== undefined) throw partitionError(result.error)
      return result?.logStartOffset ?? 0
    })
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
    return client.callAt(node, [{ topic, partition }], signal, (connection, own) =>
      send(connection, { timeoutMs: ATTEMPT_TIMEOUT_MS, signal: own }),
    )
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
