/** Calls of the contract, as JSON over HTTP. Who calls is shown by a token that lives as long as the tab. */
import type { handleUnaryCall } from '@grpc/grpc-js'
import type { AccessServer } from '../../protocol/gen/tidemark/v1/access.ts'
import type { ClusterServer } from '../../protocol/gen/tidemark/v1/cluster.ts'
import type { DeadLettersServer } from '../../protocol/gen/tidemark/v1/dead_letters.ts'
import type { GroupsServer } from '../../protocol/gen/tidemark/v1/groups.ts'
import type { LogServer } from '../../protocol/gen/tidemark/v1/log.ts'
import type { PushServer } from '../../protocol/gen/tidemark/v1/push.ts'
import type { QueuesServer } from '../../protocol/gen/tidemark/v1/queues.ts'
import type { QuotasServer } from '../../protocol/gen/tidemark/v1/quotas.ts'
import type { SchedulesServer } from '../../protocol/gen/tidemark/v1/schedules.ts'

interface Services {
  readonly Access: AccessServer
  readonly Cluster: ClusterServer
  readonly DeadLetters: DeadLettersServer
  readonly Groups: GroupsServer
  readonly Log: LogServer
  readonly Push: PushServer
  readonly Queues: QueuesServer
  readonly Quotas: QuotasServer
  readonly Schedules: SchedulesServer
}

/** The generated types also allow any other name. */
type Named<Service> = { [Name in keyof Service as string extends Name ? never : number extends Name ? never : Name]: Service[Name] }
type CallName<Service extends keyof Services> = keyof Named<Services[Service]> & string
type RequestOf<Call> = Call extends handleUnaryCall<infer Request, infer _> ? Request : never
type ResponseOf<Call> = Call extends handleUnaryCall<infer _, infer Response> ? Response : never

/** A message in its JSON form: large numbers are text there, bytes are base64, and values of enums have names. */
export type Json<T> = T extends Uint8Array
  ? string
  : T extends number
    ? number | string
    : T extends string | boolean | undefined
      ? T
      : T extends readonly (infer Item)[]
        ? readonly Json<Item>[]
        : JsonFields<T>

/** Of several fields that exclude each other, the generated types make one; in JSON each stands for itself. */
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
  /** Who answers, where only one node can. Undefined: the one that served the page. */
  readonly node?: number | undefined
  readonly signal?: AbortSignal | undefined
}

/** What a node answers instead, or the browser when there is no node. */
export class CallError extends Error {
  readonly code: string
  /** Whether a change can have taken effect, if the node has stated it. */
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
  const response = await ask(pathAt(node, path), signal === undefined ? init : { ...init, signal })
  return response.json()
}

/** The node that has served the page; undefined until it has said so. */
let ownNode: number | undefined
const asked = Promise.withResolvers<void>()
/** Resolves when the node has said which one it is, or was asked in vain. */
export const ownNodeAsked: Promise<void> = asked.promise

export function knowOwnNode(nodeId: number | undefined): void {
  ownNode ??= nodeId
  asked.resolve()
}

/** What is for another node goes through the own one: a page may only talk to where it comes from. */
export function pathAt(node: number | undefined, path: string): string {
  return node === undefined || node === ownNode ? path : `/nodes/${node}${path}`
}

const TOKEN = 'tidemark-token'

export function logIn(token: string): void {
  sessionStorage.setItem(TOKEN, token)
}

export function logOut(): void {
  sessionStorage.removeItem(TOKEN)
}

export function isLoggedIn(): boolean {
  return sessionStorage.getItem(TOKEN) !== null
}

/** Called when a node wants to know who asks. */
let askWho: () => void = () => {}

export function onUnknownCaller(listener: () => void): void {
  askWho = listener
}

/** `fetch` with the token. Rejects with a `CallError` for an error, unless its status is among the `expected`. */
export async function ask(path: string, init: RequestInit = {}, expected: readonly number[] = []): Promise<Response> {
  const token = sessionStorage.getItem(TOKEN)
  const headers = new Headers(init.headers)
  if (token !== null) headers.set('authorization', `Bearer ${token}`)
  // Tells the node not to offer Basic authentication, for which the browser would open its own password dialog.
  headers.set('x-requested-with', 'tidemark-console')
  let response: Response
  try {
    // The Fetch standard counts client certificates as credentials, so `omit` may withhold them.
    response = await fetch(path, { ...init, headers, credentials: 'same-origin' })
  } catch (error) {
    if (init.signal?.aborted) throw error
    throw new CallError('UNAVAILABLE', 'The node does not answer. It may have stopped, or the connection is lost.')
  }
  if (response.ok || expected.includes(response.status)) return response
  const error = await errorOf(response)
  if (response.status === 401) {
    logOut()
    askWho()
  }
  throw error
}

async function errorOf(response: Response): Promise<CallError> {
  const text = await response.text()
  try {
    const answer = JSON.parse(text)
    const { code, message, outcome } = answer.details?.[0]?.debug ?? answer
    return new CallError(String(code), String(message), outcome)
  } catch {
    return new CallError(String(response.status), text.trim() || response.statusText)
  }
}

/** Throws the error that stands beside one result of several. */
export function checked<Result extends { readonly error?: { readonly code: string; readonly message: string } | undefined }>(
  result: Result | undefined,
): Result {
  if (result === undefined) throw new CallError('INTERNAL', 'The node said nothing about it.')
  if (result.error) throw new CallError(result.error.code, result.error.message)
  return result
}
