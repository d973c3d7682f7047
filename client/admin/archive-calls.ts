/** The implementation of `ArchiveAdmin`. */
import { fromErrorDetail } from '../../protocol/grpc/error-wire.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import type * as wire from '../../protocol/gen/tidemark/v1/archive.ts'
import { parseTime, type Time } from '../../protocol/text/times.ts'
import { linkAbort } from '../../runtime/abort.ts'
import { mapConcurrently } from '../../runtime/concurrently.ts'
import type { CallControl, ClusterClient } from '../cluster-client.ts'
import { checkKnown, type KnownOptions } from '../known-options.ts'
import { nameOf, type TopicName } from '../topic.ts'
import type { AdminCall } from './admin-call.ts'
import type {
  ArchiveContents,
  ArchiveProblem,
  ArchiveSourceOptions,
  ArchiveStatus,
  ArchiveStatusOptions,
  ArchiveVerification,
  PartitionArchiveStatus,
  RestoreClusterOptions,
  RestoredCluster,
  RestoredTopic,
  RestorePoint,
  RestoreTopicOptions,
  RestoreTopicResult,
  VerifyArchiveOptions,
} from './archive-types.ts'
import { Attempts } from './changes.ts'
import { longCall, longChange } from './long-calls.ts'
import { withGaps } from './offset-gaps.ts'
import { checkCount } from './topic-changes.ts'
import { withJson } from '../json-form.ts'

/** The number of partitions that are verified at a time. */
const VERIFY_CONCURRENCY = 4

const LATEST_HINT = 'to read them, restore their topics under new names with --cluster, or restore the cluster with --latest'

const KNOWN_STATUS: KnownOptions<ArchiveStatusOptions> = { topics: true, signal: true }
const KNOWN_SOURCE: KnownOptions<ArchiveSourceOptions> = { url: true, cluster: true, signal: true }
const KNOWN_VERIFY: KnownOptions<VerifyArchiveOptions> = { ...KNOWN_STATUS, onProgress: true }
const KNOWN_CLUSTER: KnownOptions<RestoreClusterOptions> = {
  ...KNOWN_SOURCE,
  replicas: true,
  until: true,
  latest: true,
  reuseOffsets: true,
  onProgress: true,
}
const KNOWN_TOPIC: KnownOptions<RestoreTopicOptions> = {
  ...KNOWN_SOURCE,
  as: true,
  until: true,
  includeDeleted: true,
  topicId: true,
  replicas: true,
  config: true,
}

export async function archiveStatus(client: ClusterClient, options: ArchiveStatusOptions): Promise<ArchiveStatus> {
  checkKnown(options, KNOWN_STATUS, 'the archive status')
  const { enabled, url, clusterId, everyMs, topics, metadata, point, nodeErrors } = await describe(client, options)
  return {
    enabled,
    url: url || undefined,
    clusterId,
    everyMs,
    topics: topics.map((topic) => ({ ...topic, partitions: topic.partitions.map(partitionStatusOf) })),
    metadata: metadata && { archivedAt: dateOf(metadata.archivedMs), pending: metadata.pending },
    point: point && {
      takenAt: dateOf(point.timeMs),
      currentAt: new Date(point.currentMs),
      ageMs: point.ageMs,
      pending: point.pending,
      behind: point.behind,
      error: fromErrorDetail(point.error),
    },
    nodeErrors: nodeErrors.flatMap(({ nodeId, error }) => (error === undefined ? [] : [{ nodeId, error: fromErrorDetail(error) }])),
  }
}

export async function listArchive(client: ClusterClient, options: ArchiveSourceOptions): Promise<ArchiveContents> {
  checkKnown(options, KNOWN_SOURCE, 'an archive listing')
  const { clusters, clusterId, topics, points } = await client.call(
    'listArchive',
    { source: sourceOf(options) },
    longCall(client, options.signal),
  )
  return {
    clusters: clusters.map((cluster) => ({ clusterId: cluster.clusterId, archivedAt: dateOf(cluster.archivedMs) })),
    clusterId: clusterId || undefined,
    topics,
    points: points.map(({ timeMs, requested }) => ({ takenAt: new Date(timeMs), requested })),
  }
}

export async function createPoint(client: ClusterClient, options: AdminCall): Promise<RestorePoint> {
  checkKnown(options, { signal: true }, 'a restore point')
  const { timeMs } = await longChange(client, 'createRestorePoint', {}, new Attempts(options))
  return { takenAt: new Date(timeMs), requested: true }
}

export async function verifyArchive(client: ClusterClient, options: VerifyArchiveOptions): Promise<ArchiveVerification> {
  checkKnown(options, KNOWN_VERIFY, 'an archive verification')
  const { topics, enabled } = await describe(client, options)
  if (!enabled) throw new TidemarkError('ARCHIVE_MISCONFIGURED', 'no node has an archive.url')
  const parts = topics.flatMap(({ name, partitions }) =>
    partitions.map(({ partition, endOffset, sizeBytes }) => ({
      topic: name,
      partition,
      endOffset,
      sizeBytes,
      problems: [] as ArchiveProblem[],
    })),
  )
  const totalBytes = parts.reduce((sum, { sizeBytes }) => sum + sizeBytes, 0)
  let verifiedBytes = 0
  const abort = linkAbort(options.signal)
  const verify = async ({ topic, partition, endOffset, problems }: (typeof parts)[number]): Promise<void> => {
    // Stopping at the initial end offset bounds the work for a partition that keeps growing.
    for (let offset: number | undefined = 0; offset !== undefined && offset < endOffset;) {
      const page: wire.VerifyArchiveResponse = await client.call(
        'verifyArchive',
        { topic, partition, offset },
        longCall(client, abort.signal),
      )
      problems.push(...page.problems.map((problem) => withJson({ topic, partition, ...rangeOf(problem), message: problem.message })))
      verifiedBytes += page.verifiedBytes
      options.onProgress?.({ verifiedBytes, totalBytes: Math.max(totalBytes, verifiedBytes) })
      offset = page.nextOffset
    }
  }
  const ignoreDeleted = (error: unknown): void => {
    if (options.topics !== undefined || TidemarkError.from(error).code !== 'UNKNOWN_TOPIC') throw error
  }
  try {
    await mapConcurrently(parts, VERIFY_CONCURRENCY, (part) => verify(part).catch(ignoreDeleted))
  } finally {
    abort.abort(new TidemarkError('CANCELLED'))
    abort.release()
  }
  return { verifiedBytes, problems: parts.flatMap(({ problems }) => problems) }
}

export async function restoreTopic(client: ClusterClient, name: TopicName, options: RestoreTopicOptions): Promise<RestoreTopicResult> {
  checkKnown(options, KNOWN_TOPIC, 'a topic restore')
  const request = {
    source: sourceOf(options),
    topic: nameOf(name),
    topicId: options.topicId ?? '',
    target: options.as ?? '',
    untilMs: untilOf(client, options),
    includeDeleted: options.includeDeleted ?? false,
    replicas: replicasOf(options),
    configs: { ...options.config },
    requestId: Buffer.from(client.runtime.random.bytes(16)).toString('base64url'),
  }
  const { topic, warnings, momentMs } = await longChange(client, 'restoreTopic', request, new Attempts(options))
  if (topic === undefined) throw new TidemarkError('INTERNAL', 'the response does not include the restored topic')
  client.invalidateLeaders(topic.name)
  return { ...restoredTopicOf(topic), asOf: dateOf(momentMs), warnings }
}

export async function restoreCluster(client: ClusterClient, options: RestoreClusterOptions): Promise<RestoredCluster> {
  checkKnown(options, KNOWN_CLUSTER, 'a cluster restore')
  const { latest = false, reuseOffsets } = options
  const request = { replicas: replicasOf(options), untilMs: untilOf(client, options), latest, reuseOffsets }
  const topics: RestoredTopic[] = []
  const warnings = new Set<string>()
  let source = sourceOf(options)
  let laterCount = 0
  const attempts = new Attempts(options)
  // Without `onFailure`, every attempt counts as possibly applied: a node can reject a step after it has restored a part of it.
  const control = (): CallControl => ({ ...longCall(client, options.signal), onAttempt: attempts.onAttempt })
  for (;;) {
    const step = await attempts.run(() => client.call('restoreCluster', { ...request, source }, control()))
    // Another cluster may appear in the store before the next step.
    source = { ...source, clusterId: step.clusterId }
    topics.push(...step.topics.map(restoredTopicOf))
    for (const warning of step.warnings) warnings.add(warning)
    options.onProgress?.({ restoredTopics: topics.length, remainingTopics: step.remainingTopics })
    laterCount += step.laterOffsets
    if (!step.done) continue
    if (laterCount > 0)
      warnings.add(`up to ${laterCount} archived records are newer than the restore point, and are not restored; ${LATEST_HINT}`)
    return { clusterId: step.clusterId, asOf: dateOf(step.pointMs), topics, warnings: [...warnings] }
  }
}

function untilOf({ runtime }: ClusterClient, { until }: { readonly until?: Time }): number | undefined {
  return until === undefined ? undefined : parseTime(until, runtime.clock.now())
}

async function describe(client: ClusterClient, { topics, signal }: ArchiveStatusOptions): Promise<wire.DescribeArchiveResponse> {
  if (topics !== undefined && !Array.isArray(topics)) throw new TidemarkError('USAGE', 'topics must be an array of topic names')
  const response = await client.call('describeArchive', { topics: (topics ?? []).map(nameOf) }, { signal })
  // In the request, an empty list selects all topics.
  return topics?.length === 0 ? { ...response, topics: [] } : response
}

function sourceOf({ url = '', cluster = '' }: ArchiveSourceOptions): wire.ArchiveSource {
  return { url, clusterId: cluster }
}

function replicasOf({ replicas }: { readonly replicas?: number }): number {
  if (replicas !== undefined) checkCount(replicas, 'replicas', 'INVALID_REPLICATION_FACTOR')
  return replicas ?? 0
}

function partitionStatusOf({ progress, gaps, ...status }: wire.PartitionArchiveStatus): PartitionArchiveStatus {
  return withJson({
    ...status,
    ...rangeOf(status),
    ...withGaps(gaps),
    localStartOffset: BigInt(status.localStartOffset),
    progress:
      progress &&
      withJson({
        ...progress,
        stableOffset: BigInt(progress.stableOffset),
        highWatermark: BigInt(progress.highWatermark),
        error: fromErrorDetail(progress.error),
      }),
  })
}

function restoredTopicOf({ name, partitions }: wire.RestoredTopicInfo): RestoredTopic {
  return {
    name,
    partitions: partitions.map(({ nextOffset, gaps, ...range }) =>
      withJson({ ...range, ...rangeOf(range), ...withGaps(gaps), ...(nextOffset !== undefined && { nextOffset: BigInt(nextOffset) }) }),
    ),
  }
}

function rangeOf(range: Record<'startOffset' | 'endOffset', number>): Record<'startOffset' | 'endOffset', bigint> {
  return { startOffset: BigInt(range.startOffset), endOffset: BigInt(range.endOffset) }
}

function dateOf(ms: number): Date | undefined {
  return ms === 0 ? undefined : new Date(ms)
}
