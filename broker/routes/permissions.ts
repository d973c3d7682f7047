/** The permissions that a route needs, and the conditions that block a whole route. */
import type { MetadataImage } from '../../controller/metadata/image.ts'
import type { StoredRoute } from '../../controller/metadata/routes.ts'
import type { Access, Permission } from '../access/access.ts'
import type { Guard } from '../access/guard.ts'
import { accessOfOwner, isOwnerDeleted } from '../access/owner-access.ts'

export function routePermissions({ name, source, target }: Pick<StoredRoute, 'name' | 'source' | 'target'>): Permission[] {
  return [
    ['read', 'group', name],
    ['read', 'topic', source],
    ['write', 'topic', target],
  ]
}

/** Returns why the route cannot run with this metadata, or undefined if it can. Every node computes the same result. */
export function blockedReason(guard: Guard | undefined, { topics }: MetadataImage, route: StoredRoute): string | undefined {
  const access = accessOfOwner(guard, route)
  if (isOwnerDeleted(guard, route))
    return `the owner ${access.principal} was deleted; to continue as another user, run \`tidemark route update --take-ownership\``
  const missing = routePermissions(route).find((permission) => !access.allows(...permission))
  if (missing !== undefined) return `the owner ${access.principal} lacks the permission ${missing[0]} on ${missing[1]} ${missing[2]}`
  if (!topics.has(route.source)) return `the source topic ${route.source} does not exist`
  return topics.has(route.target) ? undefined : `the target topic ${route.target} does not exist`
}

export function mayDescribe(access: Access, route: StoredRoute): boolean {
  return routePermissions(route).every(([, type, name]) => access.allows('describe', type, name))
}
