/** The permissions of the user on whose behalf a node runs a schedule, a webhook or a route. */
import { deletedOwnerOf, type Owned } from '../../controller/metadata/owners.ts'
import { type Access, ANONYMOUS, FULL_ACCESS, hostOf, type Permission } from './access.ts'
import type { Guard } from './guard.ts'
import type { RequestContext } from './request-context.ts'

/**
 * Returns the permissions of an owner. `host` is the IP address that the owner connected from. Later ACL changes
 * also apply to the returned `Access`.
 */
export function ownerAccess(guard: Guard | undefined, principal: string, host: string): Access {
  if (guard === undefined) return FULL_ACCESS
  const login = principal === ANONYMOUS ? undefined : { user: principal.replace(/^User:/, ''), credential: undefined, expiresMs: undefined }
  return guard.control.accessOf(login, host)
}

/** Returns the owner fields that make the caller the owner of a webhook or a route. */
export function ownerOf({ access, peer }: RequestContext): Owned {
  return { owner: access.principal, ownerHost: hostOf(peer) }
}

/** Returns the permissions of a webhook's or route's owner. Also check `isOwnerDeleted`, because a wildcard ACL may allow a deleted user. */
export function accessOfOwner(guard: Guard | undefined, owned: Owned): Access {
  return ownerAccess(guard, deletedOwnerOf(owned) ?? owned.owner, owned.ownerHost)
}

/** Whether the owner's user was deleted and may therefore no longer act. Superusers are defined in the configuration, so they are exempt. */
export function isOwnerDeleted(guard: Guard | undefined, owned: Owned): boolean {
  const owner = deletedOwnerOf(owned)
  return owner !== undefined && guard?.control.isEnforced === true && !guard.control.isAdmin(owner)
}

/** Why the owner of a route, a webhook or a schedule blocks it. */
export interface OwnerBlock {
  /** The owner's principal. */
  readonly owner: string
  /** The permission that the owner lacks. Undefined if the owner was deleted. */
  readonly missing: Permission | undefined
}

/** Returns undefined if the owner may run a resource that needs `permissions`. A denial is not audited. */
export function ownerBlockOf(access: Access, isDeleted: boolean, permissions: readonly Permission[]): OwnerBlock | undefined {
  const missing = isDeleted ? undefined : permissions.find((permission) => !access.allows(...permission))
  return isDeleted || missing !== undefined ? { owner: access.principal, missing } : undefined
}
