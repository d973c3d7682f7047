/** The parts of mirror operations that run on every node. */
import { allBrokers } from '../../../controller/metadata/lookup.ts'
import { type MirrorTopic, type StoredMirror, topicsOfMirror } from '../../../controller/metadata/mirror-state.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import type {
  MirrorNodeRequest,
  MirrorReport,
  SyncMirrorGroupsRequest,
  SyncMirrorGroupsResponse,
} from '../../../protocol/gen/tidemark/v1/mirror_nodes.ts'
import type { PromotedPartition } from '../../../protocol/gen/tidemark/v1/mirror_types.ts'
import type { PromoteMirrorResponse } from '../../../protocol/gen/tidemark/v1/mirrors.ts'
import { readMaxTimestamp, MIRRORED_PRODUCER_ID_MIN } from '../../../protocol/records/batch-header.ts'
import { CONSUMER_OFFSETS_TOPIC } from '../../../protocol/naming/internal-topics.ts'
import { allOf } from '../../../runtime/concurrently.ts'
import { invalidRequest } from '../../limits/request-checks.ts'
import type { Partition } from '../../partitions/partition.ts'
import type { ResetQueuesDeps } from '../../queues/operations/reset-queues.ts'
import type { MethodName, RequestOf, ResponseOf, Sent } from '../../records/method.ts'
import { THIS_NODE } from '../../records/router.ts'
import { readLastBatch } from '../compare.ts'
import type { Mirrors } from '../mirrors.ts'
import { type MirrorServices, withLink } from '../services.ts'
import { lowerOffsets, syncGroups } from '../sync/groups.ts'

export type MirrorDeps = MirrorServices & ResetQueuesDeps & { readonly mirrors: Mirrors }

const WAIT_MS = 3000
const REPORT_TIMEOUT_MS = 5000
export const SOURCE_CALL_TIMEOUT_MS = 60_000

export function existingMirror({ view }: MirrorDeps, name: string): StoredMirror {
  const mirror = view.image.mirrors.get(name)
  if (mirror === undefined) throw invalidRequest(`no mirror named ${JSON.stringify(name.slice(0, 300))}`, 'UNKNOWN_MIRROR')
  return mirror
}

function onBrokers<Name extends MethodName>(
  { view, router }: MirrorDeps,
  name: Name,
  request: Sent<RequestOf<Name>>,
  timeoutMs: number,
): Promise<Sent<ResponseOf<Name>>>[] {
  const nodes = allBrokers(view.image).filter(({ fenced }) => !fenced)
  return nodes.map(({ nodeId }) => router.callNode(THIS_NODE, nodeId, name, request, { timeoutMs }))
}

function requestFor({ view }: MirrorDeps, name: string, topics: readonly MirrorTopic[]): MirrorNodeRequest {
  return { name, topics: topics.map((topic) => topic.name), metadataVersion: view.image.version }
}

/** Waits for the caller's metadata version, and returns the requested topics. */
async function begin(broker: MirrorDeps, { name, topics, metadataVersion }: MirrorNodeRequest): Promise<MirrorTopic[]> {
  broker.checkServing()
  await broker.view.waitForVersion(metadataVersion - 1, { timeoutMs: WAIT_MS })
  if (broker.view.image.version < metadataVersion) throw unavailable(`node ${broker.config.nodeId} has outdated metadata`)
  existingMirror(broker, name)
  const names = new Set(topics)
  return topicsOfMirror(broker.view.image, name).filter((topic) => names.has(topic.name))
}

/** Returns the reports of the nodes that respond. Those nodes have applied the latest change to the mirror. */
export async function collectReports(broker: MirrorDeps, name: string): Promise<Sent<MirrorReport>[]> {
  const request = requestFor(broker, name, [])
  const results = await Promise.allSettled(onBrokers(broker, 'MirrorNodes/ReportMirror', request, REPORT_TIMEOUT_MS))
  return results.flatMap((result) => (result.status === 'fulfilled' ? [result.value] : []))
}

export async function reportMirror(broker: MirrorDeps, request: MirrorNodeRequest): Promise<MirrorReport> {
  await begin(broker, request)
  return broker.mirrors.report(request.name)
}

/** Returns the committed end of every partition. Throws a retriable error unless exactly one leader reports each. */
export async function collectEnds(broker: MirrorDeps, name: string, topics: readonly MirrorTopic[]): Promise<PromotedPartition[]> {
  const request = requestFor(broker, name, topics)
  const responses = await Promise.all(onBrokers(broker, 'MirrorNodes/ReadMirrorEnds', request, SOURCE_CALL_TIMEOUT_MS))
  const ends = Map.groupBy(
    responses.flatMap(({ partitions }) => partitions),
    ({ topic, partition }) => `${topic}-${partition}`,
  )
  return topics.flatMap((topic) =>
    topic.partitions.flatMap((_, partition) => {
      const found = ends.get(`${topic.name}-${partition}`)
      if (found?.length !== 1) throw unavailable(`${topic.name}-${partition} has no leader in this cluster`)
      return found.map((end) => ({ ...end, abortedTransactions: [...end.abortedTransactions] }))
    }),
  )
}

export async function readMirrorEnds(broker: MirrorDeps, request: MirrorNodeRequest): Promise<PromoteMirrorResponse> {
  const ids = new Set((await begin(broker, request)).map(({ topicId }) => topicId))
  const partitions: PromotedPartition[] = []
  for (const partition of broker.partitions.open())
    if (partition.isLeader && ids.has(partition.topicId)) partitions.push(await endOf(partition))
  return { partitions }
}

async function endOf(led: Partition): Promise<PromotedPartition> {
  // The timestamp is only informative, so an unavailable archive must not prevent a promotion.
  const last = await readLastBatch(led).catch(() => undefined)
  const { topic, partition, log, highWatermark: endOffset } = led
  led.checkLeadership(undefined)
  if (endOffset < log.logEndOffset) throw unavailable(`the last records of ${led.name} are not replicated yet`)
  const abortedTransactions = [...(log.transactions?.open.values() ?? [])].map(({ producerId, firstOffset }) => ({
    producerId: producerId % MIRRORED_PRODUCER_ID_MIN,
    firstOffset,
  }))
  const timestampMs = last === undefined ? 0 : readMaxTimestamp(last)
  return { topic, partition, endOffset, lastTimestampMs: timestampMs > 0 ? timestampMs : undefined, abortedTransactions }
}

/** Runs the action on all coordinators, and returns the problems. Throws a retriable error if a coordinator is missing. */
export async function onCoordinators(
  broker: MirrorDeps,
  name: string,
  topics: readonly MirrorTopic[],
  action: 'copy' | 'compare' | 'lower',
): Promise<string[]> {
  const request = { ...requestFor(broker, name, topics), action }
  const calls = onBrokers(broker, 'MirrorNodes/SyncMirrorGroups', request, SOURCE_CALL_TIMEOUT_MS)
  await allOf(calls)
  await broker.catchUp.requireSync()
  const responses = await Promise.all(calls)
  const shardCount = broker.view.image.topics.get(CONSUMER_OFFSETS_TOPIC)?.partitions.length ?? 0
  if (new Set(responses.flatMap(({ shards }) => shards)).size < shardCount) throw unavailable('a group coordinator is not available')
  return [...new Set(responses.flatMap(({ differences }) => differences))]
}

export async function syncMirrorGroups(broker: MirrorDeps, request: SyncMirrorGroupsRequest): Promise<SyncMirrorGroupsResponse> {
  const { name, action } = request
  const topics = await begin(broker, request)
  const before = new Set(broker.groups.shards())
  const mode = action === 'copy' ? 'final' : 'compare'
  const differences =
    action === 'lower' ? [] : await withLink(broker, existingMirror(broker, name), (link) => syncGroups(link, topics, mode))
  if (action !== 'compare') await lowerOffsets(broker, topics)
  return { shards: broker.groups.shards().flatMap((shard) => (before.has(shard) ? [shard.partition] : [])), differences }
}

function unavailable(message: string): TidemarkError {
  return new TidemarkError('UNAVAILABLE', message, { retryAfterMs: 100 })
}
