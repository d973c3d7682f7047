/**
 * Deletes topics so that they can be undeleted: the leaders first stop accepting records, and upload the rest. If that fails, the topics
 * are deleted with a warning, because an outage of the store must not keep an operator from freeing the disks.
 */
import type { MetadataImage, TopicMetadata } from '../../../controller/metadata/image.ts'
import { topicById } from '../../../controller/metadata/lookup.ts'
import type { DeleteTopicsRequest, TopicResults } from '../../../controller/requests/requests.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import type { SealedPartition, SealPartitionsRequest, SealPartitionsResponse } from '../../../protocol/gen/tidemark/v1/archive_reports.ts'
import { cancelled, untilAborted, withRetries } from '../../../protocol/retry.ts'
import { linkAbort } from '../../../runtime/abort.ts'
import { CLUSTER_NAME } from '../../access/access.ts'
import type { RequestContext } from '../../access/request-context.ts'
import type { Sent } from '../../records/method.ts'
import { THIS_NODE } from '../../records/router.ts'
import { abortTransaction } from '../../transactions/operations/admin.ts'
import type { Archive } from '../archive.ts'
import type { ArchiveDeps } from '../services.ts'

/** Longer than a failover, and shorter than the time after which the library tries another node. */
const WAIT_MS = 8000

const BACKOFF_MAX_MS = 250

type DeleteDeps = { readonly archive: Archive } & ArchiveDeps & Parameters<typeof abortTransaction>[1]

interface Upload {
  readonly name: string
  readonly topicId: string
  /** The epochs of the partitions' seals. Empty if the upload is incomplete. */
  readonly leaderEpochs: number[]
  /** Why the upload is incomplete. */
  readonly problem?: string
}

export async function deleteArchivedTopics(
  context: RequestContext,
  broker: DeleteDeps,
  request: DeleteTopicsRequest,
  commit = (uploaded: DeleteTopicsRequest): Promise<TopicResults> => broker.controller.send('deleteTopics', uploaded, context),
): Promise<TopicResults> {
  const { view, runtime, time, config } = broker
  await broker.router.retry(context, context.electionWaitMs, () => broker.catchUp.requireSync())
  // The controller refuses to delete a topic that has changed since `asOfVersion`.
  const isUploaded = (topic: TopicMetadata): boolean =>
    topic.config.isArchived && !topic.internal && topic.changedVersion <= (request.asOfVersion || topic.changedVersion)
  const topics = [...new Set(request.names)].flatMap((name) => view.image.topics.get(name) ?? []).filter(isUploaded)
  const uploads = await uploadAll(context, broker, topics)
  // A permission may have been revoked during the uploads.
  for (const name of request.names) context.access.check('delete', 'topic', name)
  const finalUploads = { untilMs: Math.min(Number.MAX_SAFE_INTEGER, Math.floor(time.atMost() + config.archive.keptMs)), topics: uploads }
  const response = await commit({ ...request, finalUploads })
  const byName = new Map(uploads.map((upload) => [upload.name, upload]))
  return {
    topics: response.topics.map((result) => {
      const { topicId = '', problem } = byName.get(result.name) ?? {}
      const reason = problem ?? (view.image.restorableTopics.get(topicId)?.complete === false ? 'a leader has changed' : undefined)
      if (result.error !== undefined || reason === undefined) return result
      runtime.log.warn('archive.deleted-before-upload', { topic: result.name, reason })
      return { ...result, warning: `it is deleted, but the archive may lack its last records: ${reason}` }
    }),
  }
}

/** Returns within `WAIT_MS`. Throws `BUSY` if the uploads are unfinished but still advance. */
async function uploadAll(context: RequestContext, broker: DeleteDeps, topics: readonly TopicMetadata[]): Promise<Upload[]> {
  const { view, runtime } = broker
  const { signal, abort, release } = linkAbort(context.signal)
  let halfway: MetadataImage | undefined
  const timers = [runtime.timers.after(WAIT_MS / 2, () => (halfway = view.image)), runtime.timers.after(WAIT_MS, abort)]
  const uploads = await Promise.all(topics.map((topic) => uploadTopic(context, broker, topic, signal)))
  for (const timer of timers) timer.cancel()
  release()
  if (context.signal.aborted) throw cancelled(context.signal)
  const unfinished = uploads.find(({ problem }) => problem !== undefined)
  if (unfinished === undefined || !topics.some(({ topicId }) => hasAdvanced(topicId, halfway ?? view.image, view.image))) return uploads
  const message = `topic ${unfinished.name} is still being uploaded to the archive; repeat the deletion, or set remote.storage.enable=false to skip the upload`
  throw new TidemarkError('BUSY', message, { outcome: 'failed' })
}

function hasAdvanced(topicId: string, before: MetadataImage, after: MetadataImage): boolean {
  const [earlier, later = []] = [before, after].map((image) => topicById(image, topicId)?.archives)
  return [...later].some(([partition, { endOffset }]) => endOffset > (earlier?.get(partition)?.endOffset ?? 0))
}

/** Repeats attempts until one succeeds or `signal` is aborted. */
async function uploadTopic(
  context: RequestContext,
  broker: DeleteDeps,
  { name, topicId }: TopicMetadata,
  signal: AbortSignal,
): Promise<Upload> {
  let problem = `the upload has not finished within ${WAIT_MS / 1000} s`
  const attempt = (): Promise<number[]> =>
    untilAborted(sealTopic(context, broker, topicId, signal), signal).catch((error: unknown) => {
      if (!signal.aborted) problem = TidemarkError.from(error).message
      throw error
    })
  return withRetries(broker.runtime, Number.POSITIVE_INFINITY, signal, attempt, { backoffMaxMs: BACKOFF_MAX_MS }).then(
    (leaderEpochs) => ({ name, topicId, leaderEpochs }),
    () => ({ name, topicId, leaderEpochs: [], problem }),
  )
}

/** Returns the leader epochs in which the partitions are sealed. Throws unless they are archived to their ends. */
async function sealTopic(context: RequestContext, broker: DeleteDeps, topicId: string, signal: AbortSignal): Promise<number[]> {
  const { view, router } = broker
  // A concurrent request may have deleted the topic.
  const current = (): TopicMetadata['partitions'] => topicById(view.image, topicId)?.partitions ?? []
  const known = current()
  const byLeader = Map.groupBy(known.keys(), (partition) => known[partition]?.leader ?? -1)
  const calls = Array.from(byLeader, ([nodeId, partitions]) =>
    router.callNode({ ...THIS_NODE, signal }, nodeId, 'ArchiveReports/SealPartitions', { topicId, partitions }, { timeoutMs: 2 * WAIT_MS }),
  )
  // The failure of one leader must not cancel the uploads of the others.
  await Promise.allSettled(calls)
  const sealed = (await Promise.all(calls)).flatMap(({ partitions }) => partitions).sort((a, b) => a.partition - b.partition)
  await abortBlocking(context, broker, sealed)
  const at = current().findIndex(({ leaderEpoch }, number) => sealed[number]?.leaderEpoch !== leaderEpoch || !sealed[number].complete)
  if (at < 0) return sealed.map(({ leaderEpoch }) => leaderEpoch)
  const cause = sealed[at]?.transactions.length ? 'has an open transaction' : 'has a new leader, or too few in-sync replicas'
  throw new TidemarkError('UNAVAILABLE', `partition ${at} ${cause}`)
}

/** An open transaction keeps all later records out of the archive. A caller who may not abort transactions can only wait for its end. */
async function abortBlocking(context: RequestContext, broker: DeleteDeps, sealed: Sent<SealedPartition[]>): Promise<void> {
  const open = new Map(sealed.flatMap(({ transactions }) => transactions.map((one) => [one.producerId, one] as const)))
  if (open.size === 0 || !context.access.allows('alter', 'cluster', CLUSTER_NAME)) return
  await Promise.allSettled(open.values().map((transaction) => abortTransaction(context, broker, transaction)))
}

/** Runs on the partitions' leader. */
export async function sealPartitions(
  broker: DeleteDeps,
  { topicId, partitions }: SealPartitionsRequest,
  signal: AbortSignal,
): Promise<SealPartitionsResponse> {
  const { nodeId } = broker.config
  broker.checkServing()
  const { archive } = broker
  if (!archive.isActive()) throw new TidemarkError('UNAVAILABLE', `node ${nodeId} has no archive.url`)
  const seal = async (partition: number): Promise<SealedPartition> => {
    const replica = broker.partitions.peekById(topicId, partition)
    if (replica === undefined) throw new TidemarkError('LEADER_NOT_AVAILABLE', `partition ${partition} is not open on node ${nodeId}`)
    const { leaderEpoch } = replica
    const complete = await archive.ledBy(replica).seal(signal)
    const open = replica.log.transactions?.open.values() ?? []
    return { partition, leaderEpoch, complete, transactions: Array.from(open, ({ producerId, epoch }) => ({ producerId, epoch })) }
  }
  const seals = partitions.map(seal)
  await Promise.allSettled(seals)
  return { partitions: await Promise.all(seals) }
}
