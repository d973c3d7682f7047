/** Protects the group in which a route stores its position. Only the route commits its offsets (`../routes/`). */
import type { MetadataImage } from '../../controller/metadata/image.ts'
import type { Access } from '../access/access.ts'
import { checkIndirect } from '../access/topic-visibility.ts'
import { invalidRequest } from '../limits/request-checks.ts'
import { groupConfigOf } from './group-config.ts'

/** Throws if the group belongs to a route. Call it before a client joins, commits to or deletes a group, or uses it as a queue. */
export function checkNotRouteGroup({ routes }: Pick<MetadataImage, 'routes'>, group: string): void {
  if (routes.has(group))
    throw invalidRequest(`group ${group} stores the position of route ${group}: use another group, or delete the route`, 'INVALID_GROUP_ID')
}

/** Throws if the group belongs to a route that is running, or whose target the caller may not write to. */
export function checkRouteReset(image: MetadataImage, access: Access, group: string): void {
  const route = image.routes.get(group)
  if (route === undefined) return
  checkIndirect(access, 'write', route.target, `the target of route ${JSON.stringify(group)}`)
  if (!groupConfigOf(image, group).paused)
    throw invalidRequest(`route ${group} is running: pause it with \`tidemark route pause\`, then reset its offsets`, 'NON_EMPTY_GROUP')
}
