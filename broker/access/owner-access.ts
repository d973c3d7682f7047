/** The permissions of the user on whose behalf a node runs a schedule or a webhook. */
import { type Access, ANONYMOUS, FULL_ACCESS } from './access.ts'
import type { Guard } from './guard.ts'

/**
 * Returns the permissions of a schedule's or webhook's owner. `host` is the IP address that the owner connected from. Later ACL changes
 * also apply to the returned `Access`.
 */
export function ownerAccess(guard: Guard | undefined, principal: string, host: string): Access {
  if (guard === undefined) return FULL_ACCESS
  const login = principal === ANONYMOUS ? undefined : { user: principal.replace(/^User:/, ''), credential: undefined, expiresMs: undefined }
  return guard.control.accessOf(login, host)
}
