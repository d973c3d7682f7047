/**
 * The authorization interface that operations use. Resource types and operations are Kafka's, because Kafka clients and tools manage the
 * ACLs.
 */
import type { AccessEntry } from '../../controller/metadata/access.ts'
import type { CompanionKind } from '../../protocol/jobs/companion-topics.ts'
import type { TidemarkError } from '../../protocol/errors.ts'

/** The result of a successful authentication. */
export interface Login {
  readonly user: string
  /**
   * The metadata entry of the password or token that was used. The login becomes invalid when this entry changes. Undefined for a client
   * certificate, an OIDC token and the configured admin password.
   */
  readonly credential: AccessEntry | undefined
  /** Expiry time of the login, in milliseconds since the Unix epoch. Undefined if the login does not expire. */
  readonly expiresMs: number | undefined
  /** Set for a session token: the expiry time in the token, which identifies the session among those of its user. */
  readonly sessionExpiresMs?: number | undefined
}

export const RESOURCE_TYPES = ['topic', 'group', 'cluster', 'transactional-id', 'subject'] as const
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

/** The principal of unauthenticated clients. */
export const ANONYMOUS = 'User:ANONYMOUS'

/** An operation on a resource. */
export type Permission = readonly [operation: AclOperation, type: ResourceType, name: string]

export interface Access {
  /** How the caller authenticated, and its IP address. Absent if the caller is not subject to ACLs. */
  readonly identity?: { readonly login: Login | undefined; readonly host: string }
  /** The caller's principal, for example `User:billing`. */
  readonly principal: string
  /** Returns the authorization error, or undefined if the operation is allowed. Denials are audited. */
  refusal(operation: AclOperation, type: ResourceType, name: string): TidemarkError | undefined
  /** Like `refusal`, but throws the error. */
  check(operation: AclOperation, type: ResourceType, name: string): void
  /** Checks a permission without auditing a denial. Use it to filter listings. */
  allows(operation: AclOperation, type: ResourceType, name: string): boolean
  /** True if an ACL allows the operation on at least one resource of the type. */
  allowsSome(operation: AclOperation, type: ResourceType): boolean
  /**
   * Throws if the caller may not make the cluster write to a companion topic of the queue. This needs no allow rule, but a rule that denies
   * `write` on the companion topic applies: the caller chooses the group, and could otherwise reach any topic with a matching name.
   */
  checkCompanion(kind: CompanionKind, queue: { readonly topic: string; readonly group: string }): void
}

/** A reserved user name. A client that supports only passwords can send a token as the password of this user. */
export const TOKEN_USER = 'token'

/** Grants all permissions. Every client has this access when authentication is disabled. */
export const FULL_ACCESS: Access = {
  principal: ANONYMOUS,
  refusal: () => undefined,
  check: () => {},
  allows: () => true,
  allowsSome: () => true,
  checkCompanion: () => {},
}

/** Grants all permissions to a node that acts on its own behalf. Unlike `FULL_ACCESS`, it is also exempt from quotas. */
export const NODE_ACCESS: Access = { ...FULL_ACCESS }

/** Throws the authorization error for the first permission that the caller lacks. */
export function authorize(access: Access, permissions: readonly Permission[]): void {
  for (const permission of permissions) access.check(...permission)
}

/** Extracts the IP address from `address:port`. */
export function hostOf(peer: string): string {
  return peer.slice(0, peer.lastIndexOf(':')).replace(/^::ffff:/, '')
}
