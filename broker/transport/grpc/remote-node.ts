/** The gRPC client with which the router (`broker/records/router.ts`) forwards calls to another node. */
import type { MethodDefinition } from '@grpc/grpc-js'
import type { PeerAddress, PeerChannels } from '../../../controller/peer-channels.ts'
import { fromErrorDetail } from '../../../protocol/error-wire.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import type { SealPartitionsRequest, SealPartitionsResponse } from '../../archive/operations/delete-topics.ts'
import type { ReportRequest } from '../../archive/operations/describe.ts'
import type { PointRequest, PointResponse } from '../../archive/points/steps.ts'
import type { NodeProgress } from '../../archive/progress.ts'
import { LogService } from '../../../protocol/gen/tidemark/v1/log.ts'
import type {
  CancelDelayedRecordsRequest,
  CancelDelayedRecordsResponse,
  CountDelayedRecordsRequest,
  CountDelayedRecordsResponse,
  ListDelayedRecordsRequest,
  ListDelayedRecordsResponse,
} from '../../../protocol/gen/tidemark/v1/schedules.ts'
import { logService } from '../../../protocol/log-codec.ts'
import type { RemoteBroker } from '../../broker.ts'
import type { CommittedOffsets, FetchOffsetsRequest } from '../../groups/operations/groups.ts'
import type { PeekResult, QueueListing, RetentionReport, TrackedJob } from '../../queues/coordinator.ts'
import type { AppendRequest, Inspection, InspectRequest } from '../../queues/dead-letters/originals.ts'
import type { Page, PageRequest } from '../../queues/dead-letters/page.ts'
import type { JobResponse } from '../../queues/job-request.ts'
import type { PeekRequest } from '../../queues/operations/at-leader.ts'
import type { PeekedJob } from '../../queues/operations/describe-queues.ts'
import type { CancelJobRequest, DescribeJobsRequest } from '../../queues/operations/job-status.ts'
import type { JobStatus } from '../../queues/results/job-status.ts'
import type { PartitionWorkRequest as JobsRequest } from '../../queues/operations/queues.ts'
import type { SharedId, SharedRequest, SharedResponse } from '../../queues/policies/shared-state.ts'
import type { QueueId } from '../../queues/queue-state.ts'
import type { PurgedRange } from '../../queues/remote-queues.ts'
import type { RoundRequest, RoundResponse } from '../../queues/round.ts'
import type { FetchRequest, FetchResult } from '../../records/operations/fetch.ts'
import type { ListOffsetsPartition, ListOffsetsResult } from '../../records/operations/logs.ts'
import type { ProduceRequest } from '../../records/operations/produce.ts'
import type { Hop } from '../../records/remote-node.ts'
import type {
  ClearRoutePositionsResponse,
  CommitRoutePositionsRequest,
  ReportRoutesRequest,
  ReportRoutesResponse,
} from '../../routes/services.ts'
import type { ScheduleChange, ScheduleDescription } from '../../schedules/recurring.ts'
import type { DelayRequest } from '../../schedules/schedules.ts'
import type { Registration } from '../../transactions/decisions.ts'
import type { PartitionTransaction, TransactionDescription } from '../../transactions/descriptions.ts'
import type { Inquiry, Marker, ProducerEpoch, Resolution } from '../../transactions/markers.ts'
import type {
  AbortRequest,
  AbortResult,
  ListOpenTransactionsRequest,
  ListTransactionsRequest,
  RemoteTransactionAdmin,
} from '../../transactions/operations/admin.ts'
import type { Page as TransactionPage } from '../../transactions/operations/cluster-listing.ts'
import type { Participant } from '../../transactions/participants.ts'
import type {
  EndedTransaction,
  EndTransactionRequest,
  InitializedProducer,
  InitTransactionsRequest,
  RemoteTransactions,
} from '../../transactions/remote-transactions.ts'
import type { WebhookDescription } from '../../webhooks/operations/webhooks.ts'
import { decodeListOffsetsResults, encodeFetchRequest, encodeListOffsetsRequest, encodeProduceRequest } from './log-codec.ts'

export class GrpcRemoteNode implements RemoteBroker {
  readonly #hop: Hop
  readonly #address: PeerAddress | undefined
  readonly #channels: () => Promise<PeerChannels>

  constructor(hop: Hop, address: PeerAddress | undefined, channels: () => Promise<PeerChannels>) {
    this.#hop = hop
    this.#address = address
    this.#channels = channels
  }

  async listOffsets(partitions: readonly ListOffsetsPartition[]): Promise<ListOffsetsResult[]> {
    return decodeListOffsetsResults(await this.#call(LogService.listOffsets, encodeListOffsetsRequest(partitions)))
  }

  async fetchOffsets(request: FetchOffsetsRequest): Promise<CommittedOffsets> {
    // These imports load no new code: the caller has loaded both modules already.
    const [{ GroupsService }, { decodeCommittedOffsets, encodeFetchOffsetsRequest }] = await Promise.all([
      import('../../../protocol/gen/tidemark/v1/groups.ts'),
      import('./groups-codec.ts'),
    ])
    return decodeCommittedOffsets(await this.#call(GroupsService.fetchOffsets, encodeFetchOffsetsRequest(request)))
  }

  async decideJobs(topic: string, place: QueueId, request: RoundRequest): Promise<RoundResponse> {
    const [{ QueueCoordinatorService }, { decodeDecided, encodeDecideRequest }] = await Promise.all([
      import('../../../protocol/gen/tidemark/v1/queue_coordinator.ts'),
      import('./queue-coordinator-codec.ts'),
    ])
    const message = encodeDecideRequest(topic, place, request)
    return decodeDecided(await this.#call(QueueCoordinatorService.decide, message))
  }

  async delayRecords(request: DelayRequest): Promise<number[]> {
    const [{ SchedulesService }, { encodeDelayRequest }] = await Promise.all([
      import('../../../protocol/gen/tidemark/v1/schedules.ts'),
      import('./schedules-codec.ts'),
    ])
    return (await this.#call(SchedulesService.delayRecords, encodeDelayRequest(request))).dueMs
  }

  async countDelayedRecords(request: CountDelayedRecordsRequest): Promise<CountDelayedRecordsResponse> {
    const { SchedulesService } = await import('../../../protocol/gen/tidemark/v1/schedules.ts')
    return this.#call(SchedulesService.countDelayedRecords, request)
  }

  async listDelayedRecords(request: ListDelayedRecordsRequest): Promise<ListDelayedRecordsResponse> {
    const { SchedulesService } = await import('../../../protocol/gen/tidemark/v1/schedules.ts')
    return this.#call(SchedulesService.listDelayedRecords, request)
  }

  async cancelDelayedRecords(request: CancelDelayedRecordsRequest): Promise<CancelDelayedRecordsResponse> {
    const { SchedulesService } = await import('../../../protocol/gen/tidemark/v1/schedules.ts')
    return this.#call(SchedulesService.cancelDelayedRecords, request)
  }

  async changeSchedule(change: ScheduleChange): Promise<ScheduleDescription | undefined> {
    const [{ SchedulesService }, { decodeChanged, encodeCreation, encodeScheduleChange }] = await Promise.all([
      import('../../../protocol/gen/tidemark/v1/schedules.ts'),
      import('./schedules-codec.ts'),
    ])
    return decodeChanged(
      change.kind === 'create'
        ? await this.#call(SchedulesService.createSchedule, encodeCreation(change))
        : await this.#call(SchedulesService.changeSchedule, encodeScheduleChange(change)),
    )
  }

  async listSubscriptions(name: string): Promise<readonly WebhookDescription[]> {
    const [{ PushService }, { decodeWebhooks }] = await Promise.all([
      import('../../../protocol/gen/tidemark/v1/push.ts'),
      import('./webhook-codec.ts'),
    ])
    return decodeWebhooks(await this.#call(PushService.listSubscriptions, { name }))
  }

  async commitRoutePositions(request: CommitRoutePositionsRequest): Promise<void> {
    const { RouteCoordinatorService } = await import('../../../protocol/gen/tidemark/v1/route_coordinator.ts')
    await this.#call(RouteCoordinatorService.commitRoutePositions, request)
  }

  async clearRoutePositions(name: string): Promise<ClearRoutePositionsResponse> {
    const { RouteCoordinatorService } = await import('../../../protocol/gen/tidemark/v1/route_coordinator.ts')
    return this.#call(RouteCoordinatorService.clearRoutePositions, { name })
  }

  async reportRoutes(request: ReportRoutesRequest): Promise<ReportRoutesResponse> {
    const { RouteCoordinatorService } = await import('../../../protocol/gen/tidemark/v1/route_coordinator.ts')
    return this.#call(RouteCoordinatorService.reportRoutes, request)
  }

  async reportArchive(request: ReportRequest): Promise<NodeProgress> {
    const [{ ArchiveReportsService }, { decodeReport }] = await Promise.all([
      import('../../../protocol/gen/tidemark/v1/archive_reports.ts'),
      import('./archive-codec.ts'),
    ])
    return decodeReport(await this.#call(ArchiveReportsService.reportArchive, request))
  }

  async advancePoint(request: PointRequest): Promise<PointResponse> {
    const { ArchiveReportsService } = await import('../../../protocol/gen/tidemark/v1/archive_reports.ts')
    return this.#call(ArchiveReportsService.advancePoint, request)
  }

  async sealPartitions(request: SealPartitionsRequest): Promise<SealPartitionsResponse> {
    const { ArchiveReportsService } = await import('../../../protocol/gen/tidemark/v1/archive_reports.ts')
    return this.#call(ArchiveReportsService.sealPartitions, request)
  }

  async listSchedules(): Promise<readonly ScheduleDescription[]> {
    const [{ SchedulesService }, { decodeSchedules }] = await Promise.all([
      import('../../../protocol/gen/tidemark/v1/schedules.ts'),
      import('./schedules-codec.ts'),
    ])
    return decodeSchedules(await this.#call(SchedulesService.listSchedules, {}))
  }

  async listQueues(group = '', topicId = ''): Promise<QueueListing> {
    const [{ QueueCoordinatorService }, { decodeListing }] = await Promise.all([
      import('../../../protocol/gen/tidemark/v1/queue_coordinator.ts'),
      import('./queue-coordinator-codec.ts'),
    ])
    return decodeListing(await this.#call(QueueCoordinatorService.list, { group, topicId }))
  }

  async resetQueue(topic: string, place: QueueId, offset: number | undefined): Promise<void> {
    const { QueueCoordinatorService } = await import('../../../protocol/gen/tidemark/v1/queue_coordinator.ts')
    await this.#call(QueueCoordinatorService.reset, { ...place, topic, offset })
  }

  async refreshQueue(topic: string, place: QueueId, keepsPosition?: boolean): Promise<number> {
    const { QueueCoordinatorService } = await import('../../../protocol/gen/tidemark/v1/queue_coordinator.ts')
    return (await this.#call(QueueCoordinatorService.refresh, { ...place, topic, keepsPosition })).waitingCount
  }

  async changeSharedQueue({ group, topic, topicId }: SharedId, request: SharedRequest): Promise<SharedResponse> {
    const { QueueCoordinatorService } = await import('../../../protocol/gen/tidemark/v1/queue_coordinator.ts')
    const [initialFilter, filter] = [request.initialFilter, request.filter].map((given) => given && { conditions: [...given] })
    return this.#call(QueueCoordinatorService.changeShared, { group, topic, topicId, initialFilter, filter, starts: request.starts })
  }

  async reportRetention(place: QueueId, report: RetentionReport): Promise<void> {
    const { QueueCoordinatorService } = await import('../../../protocol/gen/tidemark/v1/queue_coordinator.ts')
    await this.#call(QueueCoordinatorService.reportRetention, { ...place, ...report })
  }

  async peekQueue(place: QueueId, maxJobs: number): Promise<PeekResult> {
    const { QueueCoordinatorService } = await import('../../../protocol/gen/tidemark/v1/queue_coordinator.ts')
    const { jobs, nextOffset, initialPartitionCount } = await this.#call(QueueCoordinatorService.peek, { ...place, maxJobs })
    return { jobs: jobs as readonly TrackedJob[], nextOffset, initialPartitionCount }
  }

  async purgeQueue(topic: string, place: QueueId, { from, upTo }: PurgedRange): Promise<number> {
    const { QueueCoordinatorService } = await import('../../../protocol/gen/tidemark/v1/queue_coordinator.ts')
    const request = { ...place, topic, upTo, logStartOffset: from }
    return (await this.#call(QueueCoordinatorService.purge, request)).purged
  }

  async work(request: JobsRequest): Promise<JobResponse> {
    const [{ QueuesService }, { decodeWorkResponse, encodeWorkRequest }] = await Promise.all([
      import('../../../protocol/gen/tidemark/v1/queues.ts'),
      import('./queue-codec.ts'),
    ])
    return decodeWorkResponse(request, await this.#call(QueuesService.work, encodeWorkRequest(request)))
  }

  async peekJobs(request: PeekRequest): Promise<readonly PeekedJob[]> {
    const [{ QueuesService }, { decodePeekedJobs }] = await Promise.all([
      import('../../../protocol/gen/tidemark/v1/queues.ts'),
      import('./queue-codec.ts'),
    ])
    return decodePeekedJobs(await this.#call(QueuesService.peekJobs, request))
  }

  async describeJobs(request: DescribeJobsRequest): Promise<readonly JobStatus[]> {
    const [{ JobsService }, { decodeJobStatus }] = await Promise.all([
      import('../../../protocol/gen/tidemark/v1/jobs.ts'),
      import('./jobs-codec.ts'),
    ])
    return (await this.#call(JobsService.describeJobs, { ...request, offsets: [...request.offsets] })).jobs.map(decodeJobStatus)
  }

  async cancelJob(request: CancelJobRequest): Promise<JobStatus> {
    const [{ JobsService }, { decodeJobStatus }] = await Promise.all([
      import('../../../protocol/gen/tidemark/v1/jobs.ts'),
      import('./jobs-codec.ts'),
    ])
    const { job } = await this.#call(JobsService.cancelJob, request)
    if (job === undefined) throw new TidemarkError('INTERNAL', `node ${this.#hop.nodeId} returned no result`)
    return decodeJobStatus(job)
  }

  async deadLetterPage(request: PageRequest): Promise<Page> {
    const [{ DeadLettersService }, { decodePage, encodePageRequest }] = await Promise.all([
      import('../../../protocol/gen/tidemark/v1/dead_letters.ts'),
      import('./dead-letters-codec.ts'),
    ])
    const { listDeadLetters, redriveDeadLetters, dropDeadLetters } = DeadLettersService
    const message = encodePageRequest(request)
    if (request.action === 'list') return decodePage(await this.#call(listDeadLetters, message))
    return decodePage(await this.#call(request.action === 'redrive' ? redriveDeadLetters : dropDeadLetters, message))
  }

  async inspectOriginals(request: InspectRequest): Promise<Inspection> {
    const { RedriveService } = await import('../../../protocol/gen/tidemark/v1/redrive.ts')
    return (await this.#call(RedriveService.inspectOriginals, { ...request, claims: [...request.claims] })) as Inspection
  }

  async appendRedriven(request: AppendRequest): Promise<void> {
    const { RedriveService } = await import('../../../protocol/gen/tidemark/v1/redrive.ts')
    const { error, notWritten } = await this.#call(RedriveService.appendRedriven, { ...request, originOffsets: [...request.originOffsets] })
    if (error !== undefined) throw fromErrorDetail(error, notWritten ? 'failed' : 'indeterminate')
  }

  async fetch(request: FetchRequest): Promise<readonly FetchResult[]> {
    const { partitions } = await this.#call(logService.fetch, encodeFetchRequest(request))
    return partitions.map((result) => ({ ...result, error: fromErrorDetail(result.error) }))
  }

  async produce(request: ProduceRequest): Promise<number> {
    const { partitions } = await this.#call(logService.produce, encodeProduceRequest(request))
    const [result] = partitions
    if (result === undefined) throw new TidemarkError('INTERNAL', `node ${this.#hop.nodeId} returned no result`)
    const { error, notWritten, baseOffset } = result
    if (error !== undefined) throw fromErrorDetail(error, notWritten ? 'failed' : 'indeterminate')
    return baseOffset
  }

  async initTransactions(request: InitTransactionsRequest): Promise<InitializedProducer> {
    return (await this.#transactions()).initTransactions(request)
  }

  async heartbeatTransaction(client: ProducerEpoch): Promise<void> {
    return (await this.#transactions()).heartbeatTransaction(client)
  }

  async endTransaction(request: EndTransactionRequest): Promise<EndedTransaction> {
    return (await this.#transactions()).endTransaction(request)
  }

  async registerParticipants(request: Registration): Promise<number> {
    return (await this.#transactions()).registerParticipants(request)
  }

  async resolveTransactions(inquiries: readonly Inquiry[]): Promise<Resolution[]> {
    return (await this.#transactions()).resolveTransactions(inquiries)
  }

  async writeMarkers(marker: Marker, participants: readonly Participant[]): Promise<(TidemarkError | undefined)[]> {
    return (await this.#transactions()).writeMarkers(marker, participants)
  }

  async listTransactions(request: ListTransactionsRequest): Promise<TransactionPage<TransactionDescription>> {
    return (await this.#transactionAdmin()).listTransactions(request)
  }

  async listOpenTransactions(request: ListOpenTransactionsRequest): Promise<TransactionPage<PartitionTransaction>> {
    return (await this.#transactionAdmin()).listOpenTransactions(request)
  }

  async abortTransaction(request: AbortRequest): Promise<AbortResult> {
    return (await this.#transactionAdmin()).abortTransaction(request)
  }

  async #transactionAdmin(): Promise<RemoteTransactionAdmin> {
    const { remoteTransactionAdmin } = await import('./transaction-admin-codec.ts')
    return remoteTransactionAdmin((method, request) => this.#call(method, request))
  }

  async #transactions(): Promise<RemoteTransactions> {
    const { remoteTransactions } = await import('./remote-transactions.ts')
    return remoteTransactions((method, request) => this.#call(method, request))
  }

  async #call<Request, Response>(method: MethodDefinition<Request, Response>, request: Request): Promise<Response> {
    const { nodeId, ...options } = this.#hop
    if (this.#address === undefined) throw new TidemarkError('UNAVAILABLE', `node ${nodeId} has no known address`, { outcome: 'failed' })
    const { response } = await (await this.#channels()).call(this.#address, method, request, { ...options, isForwarded: true })
    return response
  }
}
