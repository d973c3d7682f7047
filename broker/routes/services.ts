/** The services of a node that routes use. */
import type { DescribeBacklogDeps } from '../backlogs/operations/describe-backlog.ts'
import type { StageOffsetsDeps } from '../groups/operations/stage-offsets.ts'
import type { PartitionServices } from '../partitions/services.ts'
import type { DecodingFilterDeps } from '../records/decoding-filter.ts'
import type { Router } from '../records/router.ts'
import type { TopicWriterDeps } from '../records/topic-writer.ts'
import type { LibraryTransactionsDeps } from '../transactions/operations/library-transactions.ts'

export type RouteServices = { readonly router: Router } & Pick<PartitionServices, 'readMemory'> &
  DecodingFilterDeps &
  StageOffsetsDeps &
  TopicWriterDeps &
  LibraryTransactionsDeps &
  DescribeBacklogDeps
