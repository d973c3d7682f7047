/** The rows of the method tables in `../api/`, and the types of their messages. */
import type { CLIENT_SERVICES } from '../../protocol/gen/client-services.ts'
import type { DEFINITIONS } from '../../protocol/gen/definitions.ts'
import { invariant } from '../../runtime/invariant.ts'
import type { Audit } from '../access/audit/audit.ts'
import { audited, type ChangeDescriber } from '../access/audit/audited.ts'
import type { RequestContext } from '../access/request-context.ts'
import type { RequiredPermission } from '../access/required-permissions.ts'

type Definitions = typeof DEFINITIONS

/** A method that a broker serves from its tables, such as `Queues/PurgeQueues`. Controllers and replication have their own handlers. */
export type MethodName = Exclude<keyof Definitions, `${'Controller' | 'Quorum' | 'Replica'}/${string}`>

export type RequestOf<Name extends MethodName> = ReturnType<Definitions[Name]['requestDeserialize']>
export type ResponseOf<Name extends MethodName> = ReturnType<Definitions[Name]['responseDeserialize']>

/** A message that its receiver must not modify. A call on this node passes it by reference. */
export type Sent<Message> = Message extends Uint8Array ? Message : { readonly [Field in keyof Message]: Sent<Message[Field]> }

/** An operation need not return a response that has no fields. */
type ResultOf<Name extends MethodName> = keyof ResponseOf<Name> extends never ? unknown : Sent<ResponseOf<Name>>

/** A `read` and an `idempotent` change are retried when they may already have taken effect, and a `write` is not. */
export type CallKind = 'read' | 'idempotent' | 'write'

export interface Method<Host, Request, Result> {
  /** What `run` checks, for the reference and its tests. Clients cannot call a method without this field. */
  readonly permissions?: readonly RequiredPermission[]
  /** Describes the change for the audit log. Controller requests need none: see `../access/audit/controller-changes.ts`. */
  readonly audit?: ChangeDescriber<Request, Result>
  /** How the router retries the method. The default is `write`. */
  readonly kind?: CallKind
  /** Whether a node that has forwarded the call gets the metadata version that includes its change. */
  readonly reportsVersion?: boolean
  /** The operation. Omitted for streams, and for calls whose records each transport must account for until it has sent them. */
  readonly run?: (context: RequestContext, broker: Host, request: Request) => Result | Promise<Result>
}

/** One row for each method of the services. A method for clients must state its permissions, and a method for nodes must not. */
export type MethodTable<Host, Service extends string = string> = {
  readonly [Name in MethodName & `${Service}/${string}`]: Method<Host, RequestOf<Name>, ResultOf<Name>> &
    (Name extends `${keyof typeof CLIENT_SERVICES}/${string}` ? { readonly permissions: object } : { readonly permissions?: never })
}

/** Runs the operation of a row, and audits its change. */
export async function runMethod<Host extends { readonly audit: Audit | undefined }>(
  method: object,
  context: RequestContext,
  broker: Host,
  request: unknown,
): Promise<unknown> {
  const { run, audit } = method as Method<Host, unknown, unknown>
  invariant(run !== undefined, 'the transport has its own handler for a method without an operation')
  return (await (audit === undefined ? run : audited(run, audit))(context, broker, request)) ?? {}
}
