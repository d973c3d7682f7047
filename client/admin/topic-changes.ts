/**
 * Creates, alters, grows and deletes topics.
 *
 * An attempt whose response was lost may have been applied. If a retry then finds the topic already in the requested state, the call
 * succeeds. See `changes.ts` for attempts that arrive late.
 */
import { toErrorDetail } from '../../protocol/grpc/error-wire.ts'
import { type ErrorCode, TidemarkError } from '../../protocol/errors.ts'
import { ConfigScope, type CreateTopic, type CreateTopicResult, type TopicDescription } from '../../protocol/gen/tidemark/v1/cluster.ts'
import type { ErrorDetail } from '../../protocol/gen/tidemark/v1/errors.ts'
import type { Durability, PartitionerName } from '../../protocol/settings/topic-config.ts'
import { checkRetentionUnit, type Duration, type Size, UINT32_MAX } from '../../protocol/text/units.ts'
import type { ClusterClient, TopicInfo } from '../cluster-client.ts'
import { checkKnown, type KnownOptions } from '../known-options.ts'
import { Attempts, changeWithVersionCheck, readCurrentTopic, readCurrentVersion } from './changes.ts'
import { metadataRequest } from '../topic-metadata.ts'

/** The options of a new topic. */
export interface CreateTopicOptions {
  /** The partition count. Default: the cluster's `num.partitions` or `default_partitions`, otherwise 1. */
  readonly partitions?: number
  /**
   * The replication factor. Default: the cluster's `default.replication.factor` or `default_replicas`; otherwise 3 if the cluster has at
   * least three nodes, else 1 until it has.
   */
  readonly replicas?: number
  /** How durably a record must be stored before it is acknowledged. Default: the cluster default, initially `fsync`. */
  readonly durability?: Durability
  /** The hash function that maps keys to partitions. Cannot be changed later. Default: the cluster default, initially `murmur2`. */
  readonly partitioner?: PartitionerName
  /**
   * Retention by age, and optionally by partition size. An age below a second needs a unit. Default: the cluster default, initially 7 days
   * with no size limit.
   */
  readonly retention?: Duration | { readonly age?: Duration; readonly bytes?: Size }
  /** Any other settings by name, such as `{ 'cleanup.policy': 'compact' }`. */
  readonly configs?: Readonly<Record<string, string>>
  /** Validates the request without creating the topic. Default false. */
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

/** The timeout for checking whether a topic exists after its creation timed out. */
const EXISTENCE_CHECK_TIMEOUT_MS = 3000

const KNOWN_OPTIONS: KnownOptions<CreateTopicOptions> = {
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
  checkKnown(options, KNOWN_OPTIONS, 'a topic')
  const { partitions = 0, replicas = 0, validateOnly = false } = options
  if (options.partitions !== undefined) checkCount(partitions, 'partitions', 'INVALID_PARTITIONS')
  if (options.replicas !== undefined) checkCount(replicas, 'replicas', 'INVALID_REPLICATION_FACTOR')
  const attempts = new Attempts(options)
  const request = { topics: [{ name, partitions, replicas, configs: configsOf(options), places: [] }], validateOnly }
  let result: CreateTopicResult | undefined
  // To save a request, the first attempt uses the cached metadata version. That version is rejected only if a topic with this name has been
  // deleted since. Retries read the current version.
  let cachedVersion = client.metadataVersion
  const readState = async (): Promise<number> => cachedVersion || readCurrentVersion(client, attempts.signal)
  const creation = changeWithVersionCheck(client, attempts, readState, async (asOfVersion) => {
    cachedVersion = 0
    result = (await client.call('createTopics', { ...request, asOfVersion }, attempts)).topics[0]
    return result?.error
  })
  const error = await creation.catch((caught: unknown) => TidemarkError.from(caught))
  const hasNoResponse = error instanceof TidemarkError
  if (
    hasNoResponse ? error.outcome === 'indeterminate' && !options.signal?.aborted : attempts.mayHaveCaused(error, 'TOPIC_ALREADY_EXISTS')
  ) {
    const existing = await describe(client, name, options, hasNoResponse ? EXISTENCE_CHECK_TIMEOUT_MS : undefined).catch(
      () => 'unknown' as const,
    )
    if (typeof existing === 'object' && matchesRequest(existing, request.topics[0]))
      return { topicId: existing.topicId.toString('base64url'), partitions: existing.partitions.length, replicas: existing.replicas }
    if (hasNoResponse) throw indeterminateCreateError(name, error, existing)
  }
  if (hasNoResponse) throw error
  attempts.throwIf(error)
  const { topicId = Buffer.alloc(0) } = result ?? {}
  return { topicId: topicId.toString('base64url'), partitions: result?.partitions ?? 0, replicas: result?.replicas ?? 0 }
}

/** Builds the error for a create request that got no response. The message says whether the topic was found afterwards. */
function indeterminateCreateError(
  name: string,
  { code, message, cause }: TidemarkError,
  existing: TopicDescription | 'unknown' | undefined,
): TidemarkError {
  const state =
    existing === undefined
      ? 'did not exist afterwards, but may still be created'
      : existing === 'unknown'
        ? 'may exist'
        : 'exists, but with different settings'
  return new TidemarkError(code, `${message}; topic ${name} ${state}: describe it before you create it again`, {
    cause,
    outcome: 'indeterminate',
  })
}

export async function deleteTopic(client: ClusterClient, name: string, options: ChangeOptions): Promise<void> {
  const attempts = new Attempts(options)
  const error = await changeTopic(client, name, attempts, async (asOfVersion) => {
    const [result] = (await client.call('deleteTopics', { names: [name], asOfVersion }, attempts)).topics
    if (result?.warning !== undefined) client.warnings.warn('TIDEMARK_NOT_ARCHIVED', `topic ${name}`, result.warning)
    return result?.error
  })
  if (!attempts.mayHaveCaused(error, 'UNKNOWN_TOPIC')) attempts.throwIf(error)
}

export async function growTopic(
  client: ClusterClient,
  name: string,
  partitions: number,
  options: ChangeOptions & { readonly force?: boolean },
): Promise<void> {
  checkCount(partitions, 'partitions', 'INVALID_PARTITIONS')
  const attempts = new Attempts(options)
  const request = { topics: [{ name, partitions, places: [], force: options.force }], validateOnly: options.validateOnly ?? false }
  const error = await changeTopic(client, name, attempts, async (asOfVersion) => {
    return (await client.call('growTopics', { ...request, asOfVersion }, attempts)).topics[0]?.error
  })
  const isDone =
    attempts.mayHaveCaused(error, 'INVALID_PARTITIONS') && (await describe(client, name, options))?.partitions.length === partitions
  if (!isDone) attempts.throwIf(error)
  // Update the cached partition count now, because the next metadata response may come from a node that does not know the new partitions
  // yet.
  if (options.validateOnly !== true) client.updatePartitionCount(name, partitions)
}

export async function alterTopicConfigs(
  client: ClusterClient,
  name: string,
  change: { readonly set?: Readonly<Record<string, string>>; readonly reset?: readonly string[] },
  options: ChangeOptions,
): Promise<void> {
  const resource = { scope: ConfigScope.TOPIC, name }
  const alteration = { resource, set: { ...change.set }, reset: [...(change.reset ?? [])] }
  const attempts = new Attempts(options)
  const request = { resources: [alteration], validateOnly: options.validateOnly ?? false }
  const error = await changeTopic(client, name, attempts, async (asOfVersion) => {
    return (await client.call('alterConfigs', { ...request, asOfVersion }, attempts)).resources[0]?.error
  })
  attempts.throwIf(error)
}

/** Applies a versioned change to a topic. Fails if the topic is deleted and recreated between two attempts. */
function changeTopic(
  client: ClusterClient,
  name: string,
  attempts: Attempts,
  change: (asOfVersion: number) => Promise<ErrorDetail | undefined>,
): Promise<ErrorDetail | undefined> {
  let topicId: Buffer | undefined
  const readState = (): ReturnType<typeof readCurrentTopic> => readCurrentTopic(client, name, attempts.signal)
  return changeWithVersionCheck(client, attempts, readState, async ({ topic, version }) => {
    if (topic.error !== undefined) return topic.error
    topicId ??= topic.topicId
    if (!topic.topicId.equals(topicId))
      return toErrorDetail(new TidemarkError('UNKNOWN_TOPIC', `topic ${name} was deleted and created again`))
    const error = await change(version)
    client.invalidateLeaders(name)
    return error
  })
}

/** Throws `code` unless `count` is a positive 32-bit integer. The controller enforces the actual upper limits. */
export function checkCount(count: number, noun: string, code: ErrorCode): void {
  if (!Number.isInteger(count) || count < 1 || count > UINT32_MAX) throw new TidemarkError(code, `${count} ${noun}, expected 1 or more`)
}

function matchesRequest(existing: TopicDescription, request: CreateTopic | undefined): boolean {
  if (request === undefined) return false
  const { partitions, replicas, configs } = request
  return (
    (partitions === 0 || existing.partitions.length === partitions) &&
    (replicas === 0 || existing.replicas === replicas) &&
    Object.entries(configs).every(([key, value]) => existing.configs[key] === value)
  )
}

async function describe(
  client: ClusterClient,
  name: string,
  { signal }: { readonly signal?: AbortSignal | undefined },
  timeoutMs: number = client.requestTimeoutMs,
): Promise<TopicDescription | undefined> {
  const { topics } = await client.call('describeTopics', metadataRequest([name]), { signal, timeoutMs })
  return topics[0]?.error === undefined ? topics[0] : undefined
}

function configsOf(options: CreateTopicOptions): Record<string, string> {
  const configs: Record<string, string> = { ...options.configs }
  if (options.durability !== undefined) configs['durability'] = options.durability
  if (options.partitioner !== undefined) configs['partitioner'] = options.partitioner
  const { retention } = options
  if (typeof retention === 'object') checkKnown(retention, { age: true, bytes: true }, '`retention`')
  const { age, bytes } = typeof retention === 'object' ? retention : { age: retention, bytes: undefined }
  if (age !== undefined) {
    checkRetentionUnit(age)
    configs['retention.ms'] = String(age)
  }
  if (bytes !== undefined) configs['retention.bytes'] = String(bytes)
  return configs
}

/** Returns the metadata of a topic, which it creates if it does not exist. */
export async function ensureTopic(client: ClusterClient, name: string, options: CreateTopicOptions): Promise<TopicInfo> {
  const ignoring = (code: ErrorCode) => (error: unknown) => {
    if (TidemarkError.from(error).code !== code) throw error
  }
  const existing = await client.refresh(name).catch(ignoring('UNKNOWN_TOPIC'))
  if (existing) return existing
  await createTopic(client, name, options).catch(ignoring('TOPIC_ALREADY_EXISTS'))
  return client.refresh(name)
}
