/** Describes the archive: the committed states from the metadata, and the progress that only each leader knows. */
import { archivedBelow, EMPTY_ARCHIVE } from '../../../controller/metadata/archives.ts'
import type { MetadataImage, NodeMetadata, TopicMetadata } from '../../../controller/metadata/image.ts'
import { allBrokers, anyTopic } from '../../../controller/metadata/lookup.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import type {
  DescribeArchiveRequest,
  DescribeArchiveResponse,
  RestorePointStatus,
  TopicArchiveStatus,
} from '../../../protocol/gen/tidemark/v1/archive.ts'
import type {
  PartitionArchiveReport,
  ReportArchiveRequest,
  ReportArchiveResponse,
} from '../../../protocol/gen/tidemark/v1/archive_reports.ts'
import type { ErrorDetail } from '../../../protocol/gen/tidemark/v1/errors.ts'
import { fromErrorDetail, toErrorDetail } from '../../../protocol/grpc/error-wire.ts'
import { CLUSTER_NAME } from '../../access/access.ts'
import type { RequestContext } from '../../access/request-context.ts'
import { visibleTo } from '../../access/topic-visibility.ts'
import type { PartitionServices } from '../../partitions/services.ts'
import type { Sent } from '../../records/method.ts'
import { type Router, THIS_NODE } from '../../records/router.ts'
import type { Archive } from '../archive.ts'
import { isCovered } from '../points/steps.ts'
import { isBehind } from '../progress.ts'

type DescribeDeps = Pick<PartitionServices, 'catchUp' | 'checkServing' | 'config' | 'view'> & {
  readonly archive: Archive
  readonly router: Router
}

interface NodeReport extends Sent<ReportArchiveResponse> {
  readonly nodeId: number
  /** Why the node has sent no report. */
  readonly failure?: TidemarkError
}

/** How long a node waits for the metadata version of the request. */
const METADATA_WAIT_MS = 500
const REPORT_TIMEOUT_MS = 2000

const EMPTY_REPORT: ReportArchiveResponse = { partitions: [], metadata: undefined, error: undefined, point: undefined, coverage: undefined }

export async function describeArchive(
  { access }: RequestContext,
  broker: DescribeDeps,
  request: DescribeArchiveRequest,
): Promise<DescribeArchiveResponse> {
  broker.checkServing()
  const names = [...new Set(request.topics)]
  for (const name of names) access.check('describe', 'topic', name)
  const isSynced = await broker.catchUp.sync()
  for (const name of names) anyTopic(broker.view.image, name)
  const reports = await collectReports(broker, names)
  const enabled = reports.some((report) => report.everyMs !== undefined)
  const everyMs = Math.max(0, ...reports.map((report) => report.everyMs ?? 0))
  // Records that a leader no longer reports as pending must appear as archived.
  if (isSynced && enabled) await broker.catchUp.sync()
  const { image } = broker.view
  const seesStore = access.allows('describe', 'cluster', CLUSTER_NAME)
  const isVisible = visibleTo(access)
  const byLeader = new Map(reports.flatMap(({ nodeId, partitions }) => partitions.map((one) => [keyOf(nodeId, one), one] as const)))
  const topics = selectTopics(image, names).filter(({ name }) => isVisible(name))
  const errors = reports.map((report) => ({ nodeId: report.nodeId, error: nodeError(report, enabled) }))
  return {
    url: seesStore ? broker.config.archive.url : '',
    clusterId: image.clusterId,
    topics: topics.map((topic) => topicStatus(topic, byLeader, everyMs, seesStore)),
    metadata: reports.find(({ metadata }) => metadata !== undefined)?.metadata,
    nodeErrors: seesStore ? errors.filter(({ error }) => error !== undefined) : [],
    enabled,
    everyMs,
    point: pointStatus(image, reports, seesStore),
  }
}

function pointStatus(image: MetadataImage, reports: readonly NodeReport[], seesStore: boolean): RestorePointStatus | undefined {
  const point = reports.find((report) => report.point !== undefined)?.point
  if (point === undefined) return undefined
  const running = reports.filter(({ nodeId }) => image.nodes.get(nodeId)?.fenced === false)
  const pending = point.pending || !running.every(({ coverage }) => isCovered(coverage, point.number))
  return { ...(seesStore ? point : redacted(point)), pending }
}

export async function reportArchive(broker: DescribeDeps, request: ReportArchiveRequest): Promise<ReportArchiveResponse> {
  const { config, archive, view } = broker
  broker.checkServing()
  await view.waitForVersion(request.metadataVersion - 1, { timeoutMs: METADATA_WAIT_MS })
  const isConfigured = config.archive.url !== ''
  return {
    ...archive.report(request.topics),
    ...archive.reportCluster(),
    everyMs: isConfigured ? config.archive.everyMs : undefined,
  }
}

function collectReports(broker: DescribeDeps, topics: string[]): Promise<NodeReport[]> {
  const { image } = broker.view
  const request = { topics, metadataVersion: image.version }
  const reportOf = async ({ nodeId, fenced }: NodeMetadata): Promise<Sent<ReportArchiveResponse>> => {
    if (fenced && nodeId !== broker.config.nodeId) throw new TidemarkError('UNAVAILABLE', 'it is down')
    return broker.router.callNode(THIS_NODE, nodeId, 'ArchiveReports/ReportArchive', request, { timeoutMs: REPORT_TIMEOUT_MS })
  }
  const brokers = allBrokers(image).sort((a, b) => a.nodeId - b.nodeId)
  return Promise.all(
    brokers.map((node) =>
      reportOf(node).then(
        (report) => ({ ...report, nodeId: node.nodeId }),
        (error: unknown) => ({ ...EMPTY_REPORT, nodeId: node.nodeId, failure: TidemarkError.from(error) }),
      ),
    ),
  )
}

function nodeError({ nodeId, failure, everyMs, error }: NodeReport, isEnabled: boolean): ErrorDetail | undefined {
  if (failure !== undefined) return toErrorDetail(new TidemarkError('UNAVAILABLE', `node ${nodeId} sent no report: ${failure.message}`))
  if (everyMs !== undefined || !isEnabled) return error
  const message = `node ${nodeId} has no archive.url, so the partitions that it leads are not archived; set it on every node`
  return toErrorDetail(new TidemarkError('ARCHIVE_MISCONFIGURED', message))
}

function selectTopics({ topics }: MetadataImage, names: readonly string[]): TopicMetadata[] {
  const selected = names.length > 0 ? names : [...topics.keys()]
  return selected.toSorted().flatMap((name) => topics.get(name) ?? [])
}

function topicStatus(
  topic: TopicMetadata,
  byLeader: ReadonlyMap<string, PartitionArchiveReport>,
  everyMs: number,
  seesStore: boolean,
): TopicArchiveStatus {
  const { name, config, archives } = topic
  const partitions = topic.partitions.map(({ leader }, partition) => {
    const report = byLeader.get(keyOf(leader, { topic: name, partition }))
    const state = archives?.get(partition) ?? { ...EMPTY_ARCHIVE, startOffset: report?.logStartOffset ?? 0 }
    const { startOffset, sizeBytes, borrowedBytes, gaps } = state
    return {
      partition,
      startOffset,
      endOffset: archivedBelow(state),
      localStartOffset: Math.max(startOffset, state.localStartOffset),
      sizeBytes,
      borrowedBytes,
      gaps,
      progress: report?.progress && (seesStore ? report.progress : redacted(report.progress)),
      behind: isBehind(report?.progress, everyMs),
    }
  })
  return { name, enabled: config.isArchived, partitions }
}

/** Replaces the error message, which may name the bucket and the endpoint, with the generic text of its code. */
function redacted<Progress extends { readonly error: ErrorDetail | undefined }>(progress: Progress): Progress {
  if (progress.error === undefined) return progress
  return { ...progress, error: toErrorDetail(new TidemarkError(fromErrorDetail(progress.error).code)) }
}

function keyOf(nodeId: number, { topic, partition }: Pick<PartitionArchiveReport, 'topic' | 'partition'>): string {
  return `${nodeId} ${partition} ${topic}`
}
