/** Runs a request of the schema registry's REST API, from any node. */
import { SCHEMAS_TOPIC } from '../../../protocol/naming/internal-topics.ts'
import type { RegistryRequest } from '../../../schemas/registry-api.ts'
import { authorize } from '../../access/access.ts'
import { audited } from '../../access/audit/audited.ts'
import type { RequestContext } from '../../access/request-context.ts'
import type { AccessServices } from '../../access/services.ts'
import type { Caller, Router } from '../../records/router.ts'
import { type MatchedRequest, matchRequest } from '../endpoints.ts'
import { REQUEST_TIMEOUT_MS, type Registry, type RegistryResult } from '../registry.ts'
import { RegistryError, responseTo } from '../registry-errors.ts'

export interface RegistryDeps extends AccessServices {
  readonly router: Router
  readonly registry: Registry
}

/** Rejects if the caller is not authorized or the registry is unavailable. Other errors are responses. */
export async function callRegistry(caller: Caller, broker: RegistryDeps, request: RegistryRequest): Promise<RegistryResult> {
  try {
    return await route(caller, broker, matchRequest(request))
  } catch (error) {
    return responseTo(error)
  }
}

/** Like `callRegistry`, for a client's request, whose changes are audited. */
export async function serveRegistry(context: RequestContext, broker: RegistryDeps, request: RegistryRequest): Promise<RegistryResult> {
  broker.checkServing()
  try {
    return await auditedRoute(context, broker, matchRequest(request))
  } catch (error) {
    return responseTo(error)
  }
}

const auditedRoute = audited<RequestContext, RegistryDeps, MatchedRequest, RegistryResult>(route, {
  requested: ({ action, input }) => (action === undefined ? undefined : { action, type: 'subject', name: input.subject || '*' }),
  applied: (requested, { change }) => (change === undefined ? undefined : { ...requested, details: change }),
})

async function route(caller: Caller, broker: RegistryDeps, matched: MatchedRequest): Promise<RegistryResult> {
  const { request, permissions, action } = matched
  const { router, view, catchUp } = broker
  authorize(caller.access, permissions)
  if (view.image.topics.get(SCHEMAS_TOPIC)?.internal === false)
    throw new RegistryError(
      'notPermitted',
      `The registry needs the topic name ${SCHEMAS_TOPIC}, which an application's topic has; delete that topic`,
    )
  const { registry } = broker
  // Repeating the deletion of `latest` would delete another version.
  const kind = action === undefined ? 'read' : request.method === 'DELETE' ? 'write' : 'idempotent'
  if (!view.image.topics.has(SCHEMAS_TOPIC))
    await router.retry(caller, router.failoverMs, () => (kind === 'idempotent' ? registry.create() : catchUp.requireSync()))
  if (!view.image.topics.has(SCHEMAS_TOPIC)) return registry.handleEmpty(caller, matched)
  return router.callLeader(caller, { topic: SCHEMAS_TOPIC, partition: 0 }, 'Schemas/CallRegistry', request, {
    kind,
    permissions,
    retryMs: router.failoverMs,
    timeoutMs: 2 * REQUEST_TIMEOUT_MS,
    local: () => registry.handle(caller, matched),
  })
}
