/** Every method that a broker serves. gRPC, direct streams, HTTP, the router and the reference of permissions all read this table. */
import type { RequiredPermission } from '../access/required-permissions.ts'
import type { Broker } from '../broker.ts'
import type { MethodTable } from '../records/method.ts'
import { ACCESS_METHODS } from './access.ts'
import { ARCHIVE_METHODS } from './archive.ts'
import { BACKLOG_METHODS } from './backlogs.ts'
import { CLUSTER_METHODS } from './cluster.ts'
import { DEAD_LETTER_METHODS } from './dead-letters.ts'
import { EXCHANGE_METHODS } from './exchanges.ts'
import { GROUP_METHODS } from './groups.ts'
import { LOG_METHODS } from './log.ts'
import { MIRROR_METHODS } from './mirrors.ts'
import { PREVIEW_METHODS } from './previews.ts'
import { QUEUE_COORDINATOR_METHODS } from './queue-coordinator.ts'
import { QUEUE_METHODS } from './queues.ts'
import { ROUTE_METHODS } from './routes.ts'
import { SCHEDULE_METHODS } from './schedules.ts'
import { SCHEMA_METHODS } from './schemas.ts'
import { TRANSACTION_METHODS } from './transactions.ts'
import { WEBHOOK_METHODS } from './webhooks.ts'
import { WORKFLOW_METHODS } from './workflows.ts'

export const METHODS: MethodTable<Broker> = {
  ...ACCESS_METHODS,
  ...ARCHIVE_METHODS,
  ...BACKLOG_METHODS,
  ...CLUSTER_METHODS,
  ...DEAD_LETTER_METHODS,
  ...EXCHANGE_METHODS,
  ...GROUP_METHODS,
  ...LOG_METHODS,
  ...MIRROR_METHODS,
  ...PREVIEW_METHODS,
  ...QUEUE_COORDINATOR_METHODS,
  ...QUEUE_METHODS,
  ...ROUTE_METHODS,
  ...SCHEDULE_METHODS,
  ...SCHEMA_METHODS,
  ...TRANSACTION_METHODS,
  ...WEBHOOK_METHODS,
  ...WORKFLOW_METHODS,
}

/** The permissions of the methods that clients call with credentials. When ACLs are enforced, they are refused any other method. */
export const GRPC_PERMISSIONS: Readonly<Record<string, readonly RequiredPermission[]>> = Object.fromEntries(
  Object.entries(METHODS).flatMap(([name, { permissions }]) =>
    permissions === undefined || name === 'Access/Authenticate' ? [] : [[name, permissions]],
  ),
)
