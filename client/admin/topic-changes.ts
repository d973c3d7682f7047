/**
 * Creates, grows and deletes topics.
 *
 * An attempt whose answer was lost may have been carried out. Then the next attempt finds the topic as it was asked for: created, deleted,
 * or with that many partitions. That counts as success. See `changes.ts` for attempts that arrive late.
 */
import { toErrorDetail } from '../../protocol/error-wire.ts'
import { type ErrorCode, TidemarkError } from '../../protocol/errors.ts'
import type { CreateTopic, CreateTopicResult, TopicDescription } from '../../protocol/gen/tidemark/v1/cluster.ts'
import type { ErrorDetail } from '../../protocol/gen/tidemark/v1/errors.ts'
import type { Durability, PartitionerName } from '../../protocol/topic-config.ts'
import { type Duration, type Size, UINT32_MAX } from '../../protocol/units.ts'
import type { ClusterClient } from '../cluster-client.ts'
import { checkKnown, type KnownOptions } from '../known-options.ts'
import { Attempts, changePresent, presentTopic, presentVersion } from './changes.ts'
import { topicsNow } from '../topic-metadata.ts'

/** The options of a new topic. */
export interface CreateTopicOptions {
  /** How many partitions the topic has. Default: the cluster's `num.partitions` or `default_partitions`, otherwise 1. */
  readonly partitions?: number
  /** How many replicas each partition has. Default: the cluster's `default.replication.factor` or `default_replicas`, otherwise 3 if it has three nodes, else 1. */
  readonly replicas?: number
  /** What an acknowledgement means. Default: that of the cluster, initially `fsync`. */
  readonly durability?: Durability
  /** The hash that picks the partition of a key. It cannot change later. Default: that of the cluster, initially `murmur3`. */
  readonly partitioner?: PartitionerName
  /** How long records are kept, and how large a partition may grow before its oldest records are deleted. Default: that of the cluster, initially 7 days and any size. */
  readonly retention?: Duration | { readonly age?: Duration; readonly bytes?: Size }
  /** Any other settings by name, such as `{ 'cleanup.policy': 'compact' }`. */
  readonly configs?: Readonly<Record<string, string>>
  /** Checks everything and creates nothing. Default false. */
  readonly validateOnly?: boolean
  readonly signal?: AbortSignal
}

export interface CreatedTopic {
  readonly topicId: string
  readonly partitions: number
  readonly replicas: number
}

export interface ChangeOptions {
  readonly validateOnly?: boolean
  readonly signal?: AbortSignal
}

/** How long to look for a topic whose creation was not answered in time. */
const LOOK_TIMEOUT_MS = 3000

const KNOWN: KnownOptions<CreateTopicOptions> = {
  partitions: true,
  replicas: true,
  durability: true,
  partitioner: true,
  retention: true,
  configs: true,
  validateOnly: true,
  signal: true,
}

export async function createTopic(client: ClusterClient, name: string, options: CreateTopicOptions): Promise<CreatedTopic> {
  checkKnown(options, KNOWN, 'a topic')
  const { partitions = 0, replicas = 0, validateOnly = false } = options
  if (options.partitions !== undefined) checkCount(partitions, 'partitions', 'INVALID_PARTITIONS')
  if (options.replicas !== undefined) checkCount(replicas, 'replicas', 'INVALID_REPLICATION_FACTOR')
  const attempts = new Attempts(options)
  const request = { topics: [{ name, partitions, replicas, configs: configsOf(options), places: [] }], validateOnly }
  let result: CreateTopicResult | undefined
  // The last known version is good enough, unless the topic was deleted since then. The second attempt asks for the present one.
  let known = client.metadataVersion
  const look = async (): Promise<number> => known || presentVersion(client, attempts.signal)
  const creation = changePresent(client, attempts, look, async (asOfVersion) => {
    known = 0
    result = (await client.call('createTopics', { ...request, asOfVersion }, attempts)).topics[0]
    return result?.error
  })
  const error = await creation.catch((lost: unknown) => TidemarkError.from(lost))
  const isLost = error instanceof TidemarkError
  if (isLost ? error.outcome === 'indeterminate' && !options.signal?.aborted : attempts.mayExplain(error, 'TOPIC_ALREADY_EXISTS')) {
    const present = await describe(client, name, options, isLost ? LOOK_TIMEOUT_MS : undefined).catch(() => 'unknown' as const)
    if (typeof present === 'object' && isAsAsked(present, request.topics[0]))
      return { topicId: present.topicId.toString('base64url'), partitions: present.partitions.length, replicas: present.replicas }
    if (isLost) throw unfinished(name, error, present)
  }
  if (isLost) throw error
  attempts.throwIf(error)
  const { topicId = Buffer.alloc(0) } = result ?? {}
  return { topicId: topicId.toString('base64url'), partitions: result?.partitions ?? 0, replicas: result?.replicas ?? 0 }
}

/** The error of a creation that was never answered, with what is known of the topic. */
function unfinished(
  name: string,
  { code, message, cause }: TidemarkError,
  present: TopicDescription | 'unknown' | undefined,
): TidemarkError {
  const state =
    present === undefined
      ? 'did not exist afterwards, but may still be created'
      : present === 'unknown'
        ? 'may exist'
        : 'exists, but not as it was asked for'
  return new TidemarkError(code, `${message}; topic ${name} ${state}: describe it before you create it again`, {
    cause,
    outcome: 'indeterminate',
  })
}

export async function deleteTopic(client: ClusterClient, name: string, options: ChangeOptions): Promise<void> {
  const attempts = new Attempts(options)
  const error = await changeTopic(client, name, attempts, async (asOfVersion) => {
    return (await client.call('deleteTopics', { names: [name], asOfVersion }, attempts)).topics[0]?.error
  })
  if (!attempts.mayExplain(error, 'UNKNOWN_TOPIC')) attempts.throwIf(error)
}

export async function growTopic(client: ClusterClient, name: string, partitions: number, options: ChangeOptions): Promise<void> {
  checkCount(partitions, 'partitions', 'INVALID_PARTITIONS')
  const attempts = new Attempts(options)
  const request = { topics: [{ name, partitions, places: [] }], validateOnly: options.validateOnly ?? false }
  const error = await changeTopic(client, name, attempts, async (asOfVersion) => {
    return (await client.call('growTopics', { ...request, asOfVersion }, attempts)).topics[0]?.error
  })
  const isDone =
    attempts.mayExplain(error, 'INVALID_PARTITIONS') && (await describe(client, name, options))?.partitions.length === partitions
  if (!isDone) attempts.throwIf(error)
  // The next node that is asked may not know of the new partitions yet.
  if (options.validateOnly !== true) client.learnGrowth(name, partitions)
}

/** Changes a topic as `changePresent` does. Fails if the topic is deleted and created again between two attempts. */
export function changeTopic(
  client: ClusterClient,
  name: string,
  attempts: Attempts,
  change: (asOfVersion: number) => Promise<ErrorDetail | undefined>,
): Promise<ErrorDetail | undefined> {
  let topicId: Buffer | undefined
  const look = (): ReturnType<typeof presentTopic> => presentTopic(client, name, attempts.signal)
  return changePresent(client, attempts, look, async ({ topic, version }) => {
    if (topic.error !== undefined) return topic.error
    topicId ??= topic.topicId
    if (!topic.topicId.equals(topicId))
      return toErrorDetail(new TidemarkError('UNKNOWN_TOPIC', `topic ${name} was deleted and created again`))
    const error = await change(version)
    client.forget(name)
    return error
  })
}

/** Refuses what is not a count. The controller knows how many there may be. */
function checkCount(count: number, what: string, code: ErrorCode): void {
  if (!Number.isInteger(count) || count < 1 || count > UINT32_MAX) throw new TidemarkError(code, `${count} ${what}, expected 1 or more`)
}

/** Whether the topic has everything that the request asked for. */
function isAsAsked(present: TopicDescription, asked: CreateTopic | undefined): boolean {
  if (asked === undefined) return false
  const { partitions, replicas, configs } = asked
  return (
    (partitions === 0 || present.partitions.length === partitions) &&
    (replicas === 0 || present.replicas === replicas) &&
    Object.entries(configs).every(([key, value]) => present.configs[key] === value)
  )
}

async function describe(
  client: ClusterClient,
  name: string,
  { signal }: { readonly signal?: AbortSignal | undefined },
  timeoutMs: number = client.requestTimeoutMs,
): Promise<TopicDescription | undefined> {
  const { topics } = await client.call('describeTopics', topicsNow([name]), { signal, timeoutMs })
  return topics[0]?.error === undefined ? topics[0] : undefined
}

function configsOf(options: CreateTopicOptions): Record<string, string> {
  const configs: Record<string, string> = { ...options.configs }
  if (options.durability !== undefined) configs['durability'] = options.durability
  if (options.partitioner !== undefined) configs['partitioner'] = options.partitioner
  const { retention } = options
  const { age, bytes } = typeof retention === 'object' ? retention : { age: retention, bytes: undefined }
  if (age !== undefined) configs['retention.ms'] = String(age)
  if (bytes !== undefined) configs['retention.bytes'] = String(bytes)
  return configs
}
