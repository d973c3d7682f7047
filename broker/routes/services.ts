/** The services of a node that routes use, and the calls between nodes. `route_coordinator.proto` documents their fields. */
import type { DescribeBacklogDeps } from '../backlogs/operations/describe-backlog.ts'
import type { RemoteGroups } from '../groups/operations/groups.ts'
import type { StageOffsetsDeps } from '../groups/operations/stage-offsets.ts'
import type { PartitionServices } from '../partitions/services.ts'
import type { DecodingFilterDeps } from '../records/decoding-filter.ts'
import type { Router } from '../records/router.ts'
import type { TopicWriterDeps } from '../records/topic-writer.ts'
import type { LibraryTransactionsDeps } from '../transactions/operations/library-transactions.ts'
import type { ProducerEpoch } from '../transactions/markers.ts'
import type { RouteOffset } from './position.ts'

export interface CommitRoutePositionsRequest {
  readonly name: string
  readonly routeId: string
  readonly topicId: string
  readonly partitions: (RouteOffset & { readonly expectedOffset?: number | undefined })[]
  readonly transaction: ProducerEpoch | undefined
}

export interface ClearRoutePositionsResponse {
  readonly isConsumerGroup: boolean
}

export interface ReportRoutesRequest {
  readonly name: string
  readonly metadataVersion: number
  readonly awaitsStopped: boolean
}

export interface CoordinatedRoute {
  readonly name: string
  readonly offsets: RouteOffset[]
}

export interface RoutePartitionError {
  readonly name: string
  readonly partition: number
  readonly message: string
}

export interface RouteWarning {
  readonly name: string
  readonly message: string
}

export interface ReportRoutesResponse {
  readonly coordinated: CoordinatedRoute[]
  readonly errors: RoutePartitionError[]
  readonly warnings: RouteWarning[]
}

/** The route operations of another node. */
export interface RemoteRoutes {
  commitRoutePositions(request: CommitRoutePositionsRequest): Promise<void>
  clearRoutePositions(name: string): Promise<ClearRoutePositionsResponse>
  reportRoutes(request: ReportRoutesRequest): Promise<ReportRoutesResponse>
}

export type RouteServices = { readonly router: Router<RemoteRoutes & RemoteGroups> } & Pick<PartitionServices, 'readMemory'> &
  DecodingFilterDeps &
  StageOffsetsDeps &
  TopicWriterDeps &
  LibraryTransactionsDeps &
  DescribeBacklogDeps
