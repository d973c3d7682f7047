/** The endpoints of the registry's REST API, with the permission that each requires. */
import { SCHEMA_TYPES } from '../../schemas/format.ts'
import type { RegistryRequest } from '../../schemas/registry-api.ts'
import { type AclOperation, CLUSTER_NAME, type Permission } from '../access/access.ts'
import { deleteSubject, deleteVersion } from './deletion.ts'
import * as queries from './queries.ts'
import { register } from './registration.ts'
import type { RegistryCall } from './registry-call.ts'
import { RegistryError } from './registry-errors.ts'
import { GLOBAL } from './registry-records.ts'
import { RequestInput } from './request-input.ts'
import * as settings from './settings.ts'

/** A string is the response's body. Any other result is converted to JSON. */
type Handler = (call: RegistryCall) => unknown

/** The operation applies to the path's subject, or else to the cluster. Without one, the handler authorizes each result. */
const ENDPOINTS: readonly (readonly [route: string, handle: Handler, operation?: AclOperation])[] = [
  ['GET /schemas/ids/{id}', queries.getSchema],
  ['GET /schemas/ids/{id}/schema', async (call) => (await queries.getSchema(call)).schema],
  ['GET /schemas/ids/{id}/subjects', queries.listUsingSubjects],
  ['GET /schemas/ids/{id}/versions', queries.listUses],
  ['GET /schemas/guids/{guid}', queries.getSchema],
  ['GET /schemas/guids/{guid}/subjects', queries.listUsingSubjects],
  ['GET /schemas/types', () => SCHEMA_TYPES],
  ['GET /schemas', queries.listSchemas],
  ['GET /contexts', () => ['.']],
  ['GET /subjects', queries.listSubjects],
  ['POST /subjects/{subject}', queries.lookUp, 'read'],
  ['DELETE /subjects/{subject}', deleteSubject, 'delete'],
  ['GET /subjects/{subject}/versions', queries.listVersions, 'describe'],
  ['POST /subjects/{subject}/versions', register, 'write'],
  ['GET /subjects/{subject}/versions/{version}', queries.getVersion, 'read'],
  ['DELETE /subjects/{subject}/versions/{version}', deleteVersion, 'delete'],
  ['GET /subjects/{subject}/versions/{version}/schema', async (call) => (await queries.getVersion(call)).schema, 'read'],
  ['GET /subjects/{subject}/versions/{version}/referencedby', queries.listReferrers, 'describe'],
  ['POST /compatibility/subjects/{subject}/versions', queries.checkCompatibility, 'read'],
  ['POST /compatibility/subjects/{subject}/versions/{version}', queries.checkCompatibility, 'read'],
  ...['', '/{subject}'].flatMap(
    (scope) =>
      [
        [`GET /config${scope}`, settings.getConfig, 'describe-configs'],
        [`PUT /config${scope}`, settings.setConfig, 'alter-configs'],
        [`DELETE /config${scope}`, settings.deleteConfig, 'alter-configs'],
        [`GET /mode${scope}`, settings.getMode, 'describe-configs'],
        [`PUT /mode${scope}`, settings.setMode, 'alter-configs'],
        [`DELETE /mode${scope}`, settings.deleteMode, 'alter-configs'],
      ] as const,
  ),
]

const ROUTES = ENDPOINTS.map(([route, handle, operation]) => {
  const [method, path = ''] = route.split(' ')
  return { method, pattern: new RegExp(`^${path.replaceAll(/\{(\w+)\}/g, '(?<$1>[^/]+)')}/?$`), handle, operation }
})

const ACTIONS: Readonly<Partial<Record<AclOperation, string>>> = { write: 'create', delete: 'delete', 'alter-configs': 'alter' }

export interface MatchedRequest {
  readonly request: RegistryRequest
  readonly input: RequestInput
  readonly handle: Handler
  readonly permissions: readonly Permission[]
  /** The kind of change, for the audit log. Undefined if the request only reads. */
  readonly action: string | undefined
}

export function matchRequest(request: RegistryRequest): MatchedRequest {
  const [path = ''] = request.path.split('?', 1)
  const route = ROUTES.find(({ method, pattern }) => method === request.method && pattern.test(path))
  if (route === undefined) {
    const isKnown = ROUTES.some(({ pattern }) => pattern.test(path))
    const name = `${request.method} ${path}`.slice(0, 200)
    throw new RegistryError(isKnown ? 'unknownMethod' : 'unknownPath', `This registry does not support ${name}`)
  }
  const { pattern, handle, operation } = route
  const segments = Object.entries(pattern.exec(path)?.groups ?? {}).map(([name, text]) => [name, decodeSegment(text)] as const)
  const input = new RequestInput(Object.fromEntries(segments), request.path.slice(path.length), request.body)
  if (operation === undefined) return { request, input, handle, permissions: [], action: undefined }
  const permission: Permission = input.subject === GLOBAL ? [operation, 'cluster', CLUSTER_NAME] : [operation, 'subject', input.subject]
  return { request, input, handle, permissions: [permission], action: ACTIONS[operation] }
}

function decodeSegment(text: string): string {
  try {
    return decodeURIComponent(text)
  } catch {
    throw new RegistryError('badRequest', `The path segment ${JSON.stringify(text.slice(0, 100))} has invalid percent-encoding`)
  }
}
