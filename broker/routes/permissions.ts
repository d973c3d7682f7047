/** The permissions that a route needs, and the conditions that block a whole route. */
import type { MetadataImage } from '../../controller/metadata/image.ts'
import type { StoredRoute } from '../../controller/metadata/routes.ts'
import type { Access, Permission } from '../access/access.ts'
import type { Guard } from '../access/guard.ts'
import { accessOfOwner, isOwnerDeleted, type OwnerBlock, ownerBlockOf } from '../access/owner-access.ts'

export function routePermissions({ name, source, target }: Pick<StoredRoute, 'name' | 'source' | 'target'>): Permission[] {
  return [
    ['read', 'group', name],
    ['read', 'topic', source],
    ['write', 'topic', target],
  ]
}

/** Returns why the route cannot run with this metadata, or undefined if it can. Every node computes the same result. */
export function blockedReason(guard: Guard | undefined, { topics }: MetadataImage, route: StoredRoute): string | undefined {
  const block = ownerBlockOf(accessOfOwner(guard, route), isOwnerDeleted(guard, route), routePermissions(route))
  if (block !== undefined) return describeBlock(block)
  if (!topics.has(route.source)) return `the source topic ${route.source} does not exist`
  return topics.has(route.target) ? undefined : `the target topic ${route.target} does not exist`
}

function describeBlock({ owner, missing }: OwnerBlock): string {
  return missing === undefined
    ? `the owner ${owner} was deleted; to continue as another user, run \`tidemark route update --take-ownership\``
    : `the owner ${owner} lacks the permission ${missing[0]} on ${missing[1]} ${missing[2]}`
}

export function mayDescribe(access: Access, route: StoredRoute): boolean {
  return routePermissions(route).every(([, type, name]) => access.allows('describe', type, name))
}
