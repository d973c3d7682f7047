import { expect, it } from 'vitest'
import { ARCHIVE, ARCHIVE_REPORTS } from '../../../broker/transport/grpc/lazy-archive-services.ts'
import { ACCESS } from '../../../broker/transport/grpc/lazy-access-service.ts'
import { DEAD_LETTERS, REDRIVE } from '../../../broker/transport/grpc/lazy-dead-letter-services.ts'
import { GROUPS } from '../../../broker/transport/grpc/lazy-groups-service.ts'
import { QUEUE_COORDINATOR, QUEUES } from '../../../broker/transport/grpc/lazy-queue-services.ts'
import { QUOTAS } from '../../../broker/transport/grpc/lazy-quotas-service.ts'
import { ROUTE_COORDINATOR, ROUTES } from '../../../broker/transport/grpc/lazy-route-services.ts'
import { TRANSACTION_ADMIN, TRANSACTION_COORDINATOR, TRANSACTIONS } from '../../../broker/transport/grpc/lazy-transaction-services.ts'
import { AccessService } from '../../../protocol/gen/tidemark/v1/access.ts'
import { DeadLettersService } from '../../../protocol/gen/tidemark/v1/dead_letters.ts'
import { GroupsService } from '../../../protocol/gen/tidemark/v1/groups.ts'
import { ArchiveService } from '../../../protocol/gen/tidemark/v1/archive.ts'
import { ArchiveReportsService } from '../../../protocol/gen/tidemark/v1/archive_reports.ts'
import { QueueCoordinatorService } from '../../../protocol/gen/tidemark/v1/queue_coordinator.ts'
import { QueuesService } from '../../../protocol/gen/tidemark/v1/queues.ts'
import { QuotasService } from '../../../protocol/gen/tidemark/v1/quotas.ts'
import { RedriveService } from '../../../protocol/gen/tidemark/v1/redrive.ts'
import { RouteCoordinatorService } from '../../../protocol/gen/tidemark/v1/route_coordinator.ts'
import { RoutesService } from '../../../protocol/gen/tidemark/v1/routes.ts'
import { TransactionAdminService } from '../../../protocol/gen/tidemark/v1/transaction_admin.ts'
import { TransactionCoordinatorService } from '../../../protocol/gen/tidemark/v1/transaction_coordinator.ts'
import { TransactionsService } from '../../../protocol/gen/tidemark/v1/transactions.ts'

it.each([
  [GROUPS, GroupsService],
  [QUOTAS, QuotasService],
  [ACCESS, AccessService],
  [QUEUES, QueuesService],
  [ARCHIVE, ArchiveService],
  [ARCHIVE_REPORTS, ArchiveReportsService],
  [QUEUE_COORDINATOR, QueueCoordinatorService],
  [DEAD_LETTERS, DeadLettersService],
  [REDRIVE, RedriveService],
  [ROUTES, RoutesService],
  [ROUTE_COORDINATOR, RouteCoordinatorService],
  [TRANSACTIONS, TransactionsService],
  [TRANSACTION_ADMIN, TransactionAdminService],
  [TRANSACTION_COORDINATOR, TransactionCoordinatorService],
])('the methods declared for a service before it is loaded match the gRPC API', ({ name, calls, streams = [] }, service) => {
  const contract = Object.values<{ path: string }>(service).map(({ path }) => path)
  expect(new Set([...calls, ...streams].map((call) => `/${name}/${call}`))).toEqual(new Set(contract))
})
