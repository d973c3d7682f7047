/** Calls the gRPC API as JSON over HTTP. Requests are authenticated with a token kept in the tab's `sessionStorage`. */
import type { handleUnaryCall } from '@grpc/grpc-js'
import type { AccessServer } from '../../protocol/gen/tidemark/v1/access.ts'
import type { AmqpServer } from '../../protocol/gen/tidemark/v1/amqp.ts'
import type { ArchiveServer } from '../../protocol/gen/tidemark/v1/archive.ts'
import type { BacklogsServer } from '../../protocol/gen/tidemark/v1/backlogs.ts'
import type { ClusterServer } from '../../protocol/gen/tidemark/v1/cluster.ts'
import type { DeadLettersServer } from '../../protocol/gen/tidemark/v1/dead_letters.ts'
import type { GroupsServer } from '../../protocol/gen/tidemark/v1/groups.ts'
import type { JobsServer } from '../../protocol/gen/tidemark/v1/jobs.ts'
import type { LogServer } from '../../protocol/gen/tidemark/v1/log.ts'
import type { MirrorsServer } from '../../protocol/gen/tidemark/v1/mirrors.ts'
import type { PreviewsServer } from '../../protocol/gen/tidemark/v1/previews.ts'
import type { PushServer } from '../../protocol/gen/tidemark/v1/push.ts'
import type { QueuesServer } from '../../protocol/gen/tidemark/v1/queues.ts'
import type { QuotasServer } from '../../protocol/gen/tidemark/v1/quotas.ts'
import type { RoutesServer } from '../../protocol/gen/tidemark/v1/routes.ts'
import type { SchedulesServer } from '../../protocol/gen/tidemark/v1/schedules.ts'
import type { SchemasServer } from '../../protocol/gen/tidemark/v1/schemas.ts'
import type { TransactionAdminServer } from '../../protocol/gen/tidemark/v1/transaction_admin.ts'
import type { WorkflowsServer } from '../../protocol/gen/tidemark/v1/workflows.ts'

interface Services {
  readonly Access: AccessServer
  readonly Amqp: AmqpServer
  readonly Archive: ArchiveServer
  readonly Backlogs: BacklogsServer
  readonly Cluster: ClusterServer
  readonly DeadLetters: DeadLettersServer
  readonly Groups: GroupsServer
  readonly Jobs: JobsServer
  readonly Log: LogServer
  readonly Mirrors: MirrorsServer
  readonly Previews: PreviewsServer
  readonly Push: PushServer
  readonly Queues: QueuesServer
  readonly Quotas: QuotasServer
  readonly Routes: RoutesServer
  readonly Schedules: SchedulesServer
  readonly Schemas: SchemasServer
  readonly TransactionAdmin: TransactionAdminServer
  readonly Workflows: WorkflowsServer
}

/** Removes the index signature of a generated service type, leaving only its declared methods. */
type Named<Service> = { [Name in keyof Service as string extends Name ? never : number extends Name ? never : Name]: Service[Name] }
type CallName<Service extends keyof Services> = keyof Named<Services[Service]> & string
type RequestOf<Call> = Call extends handleUnaryCall<infer Request, infer _> ? Request : never
type ResponseOf<Call> = Call extends handleUnaryCall<infer _, infer Response> ? Response : never

/** The JSON form of a protobuf message: 64-bit integers are strings, bytes are base64, and enum values are names. */
export type Json<T> = T extends Uint8Array
  ? string
  : T extends number
    ? number | string
    : T extends string | boolean | undefined
      ? T
      : T extends readonly (infer Item)[]
        ? readonly Json<Item>[]
        : JsonFields<T>

/** A protobuf `oneof`. The generated types merge its alternatives into one field; in JSON each alternative is a separate field. */
interface Choice {
  readonly $case: string
  readonly value: unknown
}

type JsonFields<T> = { readonly [Key in keyof T as NonNullable<T[Key]> extends Choice ? never : Key]: Json<T[Key]> } & {
  readonly [One in Extract<T[keyof T], Choice> as One['$case']]?: Json<One['value']>
}

type Partly<T> = T extends readonly (infer Item)[]
  ? readonly Partly<Item>[]
  : T extends object
    ? { readonly [Key in keyof T]?: Partly<T[Key]> }
    : T

export interface CallOptions {
  /** The node that must handle the request. Defaults to the node that served the page. */
  readonly node?: number | undefined
  readonly signal?: AbortSignal | undefined
}

/** An error response from a node, or a network failure. */
export class CallError extends Error {
  readonly code: string
  /** `failed` if the request had no effect, and `indeterminate` if it may have taken effect. Undefined if the node reported neither. */
  readonly outcome: 'failed' | 'indeterminate' | undefined

  constructor(code: string, message: string, outcome?: CallError['outcome']) {
    super(message)
    this.code = code
    this.outcome = outcome
  }

  get isForbidden(): boolean {
    return /AUTHORIZATION_FAILED$/.test(this.code)
  }
}

export async function call<Service extends keyof Services, Name extends CallName<Service>>(
  service: Service,
  name: Name,
  request: Partly<Json<RequestOf<Named<Services[Service]>[Name]>>>,
  { node, signal }: CallOptions = {},
): Promise<Json<ResponseOf<Named<Services[Service]>[Name]>>> {
  const path = `/tidemark.v1.${service}/${name.charAt(0).toUpperCase()}${name.slice(1)}`
  const init = { method: 'POST', headers: { 'content-type': 'application/json' }, body: JSON.stringify(request) }
  const response = await httpRequest(pathAt(node, path), signal === undefined ? init : { ...init, signal })
  return response.json()
}

/** The id of the node that served the page. Undefined until the session has loaded. */
let ownNode: number | undefined
const ownNodeSettled = Promise.withResolvers<void>()
/** Resolves when the first session request has settled, whether or not it returned the node's id. */
export const ownNodeResolved: Promise<void> = ownNodeSettled.promise

export function setOwnNode(nodeId: number | undefined): void {
  ownNode ??= nodeId
  ownNodeSettled.resolve()
}

/**
 * Returns the URL path that reaches `path` on the given node. Requests for another node are proxied through the node that served the page,
 * because the page may only connect to its own origin.
 */
export function pathAt(node: number | undefined, path: string): string {
  return node === undefined || node === ownNode ? path : `/nodes/${node}${path}`
}

const TOKEN = 'tidemark-token'

let isTokenRejected = false

/** Whether the tab was logged out because a node rejected its token. */
export function wasTokenRejected(): boolean {
  return isTokenRejected
}

export function logIn(token: string): void {
  sessionStorage.setItem(TOKEN, token)
}

export function logOut(isRejected = false): void {
  isTokenRejected = isRejected
  sessionStorage.removeItem(TOKEN)
}

/** Discards the token, and ends its session on every node. An API token or an OIDC token has no session, and stays valid. */
export async function endSession(): Promise<void> {
  try {
    if (sessionStorage.getItem(TOKEN)?.startsWith('tms_')) await httpRequest('/console/logout', { method: 'POST' }, [401])
  } finally {
    logOut()
  }
}

export function isLoggedIn(): boolean {
  return sessionStorage.getItem(TOKEN) !== null
}

/** Called on a 401 response, to show the login form. */
let notifyUnauthenticated: () => void = () => {}

export function onUnauthenticated(listener: () => void): void {
  notifyUnauthenticated = listener
}

/** `fetch` with the session token. Rejects with a `CallError` for an error response, unless its status is in `expected`. */
export async function httpRequest(path: string, init: RequestInit = {}, expected: readonly number[] = []): Promise<Response> {
  const token = sessionStorage.getItem(TOKEN)
  const headers = new Headers(init.headers)
  if (token !== null) headers.set('authorization', `Bearer ${token}`)
  // With this header the node does not offer Basic authentication, for which the browser would open its own password dialog.
  headers.set('x-requested-with', 'tidemark-console')
  let response: Response
  try {
    // Use `same-origin`, not `omit`: the Fetch standard counts client certificates as credentials, so `omit` may withhold them.
    response = await fetch(path, { ...init, headers, credentials: 'same-origin' })
  } catch (error) {
    if (init.signal?.aborted) throw error
    throw new CallError('UNAVAILABLE', 'The node is not responding. It may have stopped, or the connection was lost.')
  }
  if (response.ok || expected.includes(response.status)) return response
  const error = await errorOf(response)
  // The response to a request from before a login or logout says nothing about the current token.
  if (response.status === 401 && token === sessionStorage.getItem(TOKEN)) {
    if (token !== null) logOut(true)
    notifyUnauthenticated()
  }
  throw error
}

async function errorOf(response: Response): Promise<CallError> {
  const text = await response.text()
  try {
    const body = JSON.parse(text)
    const { code, message, outcome } = body.details?.[0]?.debug ?? body
    return new CallError(String(code), String(message), outcome)
  } catch {
    return new CallError(String(response.status), text.trim() || response.statusText)
  }
}

/** Returns one result of a batch response, or throws its error. */
export function checked<Result extends { readonly error?: { readonly code: string; readonly message: string } | undefined }>(
  result: Result | undefined,
): Result {
  if (result === undefined) throw new CallError('INTERNAL', 'The response contains no result for this request.')
  if (result.error) throw new CallError(result.error.code, result.error.message)
  return result
}
