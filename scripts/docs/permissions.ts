/** Generates the reference of the permissions that each call requires. */
import { KAFKA_PERMISSIONS, type RequiredPermission, SQS_PERMISSIONS } from '../../broker/access/required-permissions.ts'
import { GRPC_PERMISSIONS } from '../../broker/api/methods.ts'
import { ROUTES } from '../../broker/transport/http/routes.ts'
import { code, generatedFrom, page, table } from './markdown.ts'

const PROTOCOLS: Readonly<Record<string, Readonly<Record<string, readonly RequiredPermission[]>>>> = {
  gRPC: GRPC_PERMISSIONS,
  Kafka: KAFKA_PERMISSIONS,
  HTTP: Object.fromEntries(ROUTES.map(({ method, path, permissions }) => [`${method} ${path}`, permissions])),
  SQS: SQS_PERMISSIONS,
}

export function permissionsPage(): string {
  return page(
    '# Permissions',
    'These tables list the permissions that each call requires. [ACLs](../operations/acls.md) grant them. The client library and the CLI use the gRPC calls.',
    'Consuming in a group requires `read` on the topic and on the group. Node settings and cluster-wide topic defaults require `describe-configs` or `alter-configs` on the cluster instead of on a topic.',
    generatedFrom('`broker/access/required-permissions.ts`'),
    ...Object.entries(PROTOCOLS).flatMap(([protocol, calls]) => [
      `## ${protocol}`,
      table(
        ['Call', 'Permissions'],
        Object.entries(calls).map(([call, permissions]) => [code(call), textOf(permissions)]),
      ),
    ]),
  )
}

function textOf(permissions: readonly RequiredPermission[]): string {
  const conjunction = permissions.some(({ or }) => or !== undefined) ? ' or ' : ' and '
  return permissions.map(({ operation, type }) => `${code(operation)} on the ${type}`).join(conjunction) || 'none'
}
