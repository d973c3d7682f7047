/** Requests that only the leader of a partition can answer. The client finds the leaders, and their successors when they move. */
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
  /** How long the call may take, retries included. Default: the client's request timeout. */
  readonly timeoutMs?: number | undefined
}

/** How long to wait for one node: another one may lead by now. */
const ATTEMPT_TIMEOUT_MS = 5000

/**
 * The metadata has the partition, so a leader that does not know it may only not have heard of it yet. The request is repeated. If the
 * topic was deleted, the refreshed metadata says so.
 */
const NOT_HEARD_OF: ReadonlySet<ErrorCode> = new Set(['UNKNOWN_TOPIC', 'UNKNOWN_PARTITION'])

/** The error with which a leader refused a request for a partition. */
export function refusalOf(detail: ErrorDetail): TidemarkError {
  return fromErrorDetail({ ...detail, retriable: detail.retriable || NOT_HEARD_OF.has(detail.code as ErrorCode) })
}

export interface PartitionLogs {
  /** Sorted by partition. */
  readonly found: readonly PartitionLogDescription[]
  /** Partitions whose leader refused, or gave no answer in time. */
  readonly failed: ReadonlyMap<number, TidemarkError>
}

/**
 * Describes the logs of a topic's partitions (default: all of them), each as its leader has it. Throws `UNKNOWN_PARTITION`, `CANCELLED`,
 * and errors that concern the whole topic.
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
      const wanted = control.partitions ?? info.partitions.keys()
      const missing = [...wanted].filter((partition) => !found.has(partition))
      failed = await askLeaders(client, info, missing, found, control.signal)
      const [refusal] = failed.values()
      if (refusal !== undefined) throw refusal
    })
  } catch (error) {
    if (![...failed.values()].some((refusal) => refusal === error)) throw error
  }
  return { found: [...found.values()].sort((a, b) => a.partition - b.partition), failed }
}

/**
 * Asks the leaders of these partitions and adds their answers to `found`. Returns the errors of the other partitions. Throws
 * `UNKNOWN_PARTITION`.
 */
async function askLeaders(
  client: ClusterClient,
  info: TopicInfo,
  wanted: readonly number[],
  found: Map<number, PartitionLogDescription>,
  signal: AbortSignal | undefined,
): Promise<ReadonlyMap<number, TidemarkError>> {
  const failed = new Map<number, TidemarkError>()
  const byNode = new Map<string, number[]>()
  for (const partition of wanted) {
    try {
      const address = leaderAddress(info, partition)
      byNode.set(address, [...(byNode.get(address) ?? []), partition])
    } catch (caught) {
      const error = TidemarkError.from(caught)
      if (!error.retriable) throw error
      failed.set(partition, error)
    }
  }
  const ask = async ([address, partitions]: readonly [string, readonly number[]]): Promise<void> => {
    try {
      const call = client.connection(address).call('describeLogs', { topics: [info.name] }, { timeoutMs: ATTEMPT_TIMEOUT_MS, signal })
      // A node describes every replica that it has. Only the answer of the leader counts, and only once it knows what is committed.
      const answers = new Map((await untilAborted(call, signal)).partitions.map((one) => [one.partition, one]))
      for (const partition of partitions) {
        const answer = answers.get(partition)
        if (answer === undefined) failed.set(partition, new TidemarkError('UNAVAILABLE', `no node answered for ${info.name}-${partition}`))
        else if (answer.error === undefined) found.set(partition, answer)
        else failed.set(partition, refusalOf(answer.error))
      }
    } catch (caught) {
      for (const partition of partitions) failed.set(partition, TidemarkError.from(caught))
    }
  }
  await Promise.all([...byNode].map(ask))
  return failed
}

/**
 * Deletes the oldest records of a partition. Returns the offset at which the partition begins from then on. An attempt that arrives late
 * deletes nothing more, because it names an offset and the id of the topic.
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
    const wanted: DeleteRecordsPartition = { topic, topicId: info.topicId, partition, target }
    const call = client.connection(node).call('deleteRecords', { partitions: [wanted] }, { timeoutMs: ATTEMPT_TIMEOUT_MS, signal })
    const [result] = (await untilAborted(call, signal)).partitions
    if (result?.error !== undefined) throw refusalOf(result.error)
    return result?.logStartOffset ?? 0
  })
}

/** Calls the leader of a partition, and its successor when it moves. */
export function askLeader<Result>(
  client: ClusterClient,
  { topic, partition }: TopicPartition,
  control: LeaderCall,
  ask: (connection: Connection, options: CallOptions) => Promise<Result>,
): Promise<Result> {
  const { signal } = control
  return retrying(client, topic, control, async () => {
    const node = leaderAddress(await untilAborted(client.refresh(topic), signal), partition)
    return untilAborted(ask(client.connection(node), { timeoutMs: ATTEMPT_TIMEOUT_MS, signal }), signal)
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
      client.forget(topic)
      throw error
    }
  })
}
