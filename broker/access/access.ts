/** What one caller may do, as the operations ask for it. The words are those of Kafka's rules, because its clients and tools speak them. */
import type { AccessEntry } from '../../controller/metadata/access.ts'
import type { TidemarkError } from '../../protocol/errors.ts'

/** How somebody came in. */
export interface Login {
  readonly user: string
  /** What it was made by; the log-in ends when this changes. Undefined: a certificate, or what the node's own settings name. */
  readonly credential: AccessEntry | undefined
  /** In milliseconds since 1970; undefined: never. */
  readonly expiresMs: number | undefined
}

export const RESOURCE_TYPES = ['topic', 'group', 'cluster', 'transactional-id'] as const
export type ResourceType = (typeof RESOURCE_TYPES)[number]

export const ACL_OPERATIONS = [
  'all',
  'read',
  'write',
  'create',
  'delete',
  'alter',
  'describe',
  'cluster-action',
  'describe-configs',
  'alter-configs',
  'idempotent-write',
] as const
export type AclOperation = (typeof ACL_OPERATIONS)[number]

/** The name of the only resource of the type `cluster`. */
export const CLUSTER_NAME = 'kafka-cluster'

/** Who has not logged in. */
export const ANONYMOUS = 'User:ANONYMOUS'

/** An operation on a resource. */
export type Permission = readonly [operation: AclOperation, type: ResourceType, name: string]

export interface Access {
  /** How the caller authenticated, and its IP address. Absent where no ACLs apply. */
  readonly identity?: { readonly login: Login | undefined; readonly host: string }
  /** As in `User:billing`. */
  readonly principal: string
  /** Why the caller may not do it; undefined: it may. A refusal goes into the audit. */
  refusal(operation: AclOperation, type: ResourceType, name: string): TidemarkError | undefined
  /** Throws the refusal. */
  check(operation: AclOperation, type: ResourceType, name: string): void
  /** For lists, which leave out what the caller may not see. Nothing of it goes into the audit. */
  allows(operation: AclOperation, type: ResourceType, name: string): boolean
  /** Whether a rule lets the caller do it with any resource of the type. */
  allowsSome(operation: AclOperation, type: ResourceType): boolean
}

/** The access of every client when authentication is disabled. */
export const FULL_ACCESS: Access = {
  principal: ANONYMOUS,
  refusal: () => undefined,
  check: () => {},
  allows: () => true,
  allowsSome: () => true,
}

/** The access of a node that acts on its own behalf. Unlike `FULL_ACCESS`, it is exempt from quotas too. */
export const NODE_ACCESS: Access = { ...FULL_ACCESS }

/** Throws the refusal of the first permission that the caller lacks. */
export function authorize(access: Access, permissions: readonly Permission[]): void {
  for (const permission of permissions) access.check(...permission)
}

/** The address without the port. */
export function hostOf(peer: string): string {
  return peer.slice(0, peer.lastIndexOf(':')).replace(/^::ffff:/, '')
}
