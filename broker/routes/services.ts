/** The services of a node that routes use. */
import type {
  ClearRoutePositionsResponse,
  CommitRoutePositionsRequest,
  ReportRoutesRequest,
  ReportRoutesResponse,
} from '../../protocol/gen/tidemark/v1/route_coordinator.ts'
import type { RemoteGroups } from '../groups/operations/groups.ts'
import type { StageOffsetsDeps } from '../groups/operations/stage-offsets.ts'
import type { PartitionServices } from '../partitions/services.ts'
import type { Router } from '../records/router.ts'
import type { TopicWriterDeps } from '../records/topic-writer.ts'
import type { LibraryTransactionsDeps } from '../transactions/operations/library-transactions.ts'

/** The route operations of another node. See `route_coordinator.proto`. */
export interface RemoteRoutes {
  commitRoutePositions(request: CommitRoutePositionsRequest): Promise<void>
  clearRoutePositions(name: string): Promise<ClearRoutePositionsResponse>
  reportRoutes(request: ReportRoutesRequest): Promise<ReportRoutesResponse>
}

export type RouteServices = { readonly router: Router<RemoteRoutes & RemoteGroups> } & Pick<PartitionServices, 'readMemory'> &
  StageOffsetsDeps &
  TopicWriterDeps &
  LibraryTransactionsDeps
