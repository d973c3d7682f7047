/** The rules that routes and webhooks share: they are changed by compare-and-set, and each has a group with its name. Pure. */
import { type ErrorCode, TidemarkError } from '../../protocol/errors.ts'
import type { MetadataImage } from './image.ts'

export type ResourceKind = 'route' | 'webhook'

interface Change<Stored> {
  readonly name: string
  readonly before: Stored | undefined
  readonly after: Stored | undefined
}

/** Returns true if the change has already been applied, so that this is a retry. Otherwise throws unless the current state is `before`. */
export function isApplied<Stored>(
  kind: ResourceKind | 'mirror',
  codec: { encode(stored: Stored): { finish(): Uint8Array } },
  entries: ReadonlyMap<string, Stored>,
  { name, before, after }: Change<Stored>,
): boolean {
  const current = entries.get(name)
  const isCurrent = (state: Stored | undefined): boolean =>
    state === undefined || current === undefined
      ? state === current
      : Buffer.compare(codec.encode(state).finish(), codec.encode(current).finish()) === 0
  if (isCurrent(after)) return true
  if (!isCurrent(before)) throw refusal('INVALID_UPDATE_VERSION', `${kind} ${name} was changed by a concurrent request`)
  return false
}

/** Returns the kind of resource that uses the group, if any. */
export function resourceOfGroup({ routes, pushes }: Pick<MetadataImage, 'routes' | 'pushes'>, group: string): ResourceKind | undefined {
  if (routes.has(group)) return 'route'
  return pushes.has(group) ? 'webhook' : undefined
}

/** Throws if a resource of the other kind has the name. */
export function checkResourceName(image: MetadataImage, kind: ResourceKind, name: string): void {
  const user = resourceOfGroup(image, name) ?? kind
  if (user !== kind) throw nameInUse(kind, name, user)
}

export function nameInUse(kind: ResourceKind, name: string, user: ResourceKind | 'queue' | 'consumer group'): TidemarkError {
  return refusal('INVALID_REQUEST', `cannot create ${kind} ${name}: a ${user} has this name`)
}

export function sortedByName<Stored>(entries: ReadonlyMap<string, Stored>): [string, Stored][] {
  return [...entries].sort(([a], [b]) => (a < b ? -1 : 1))
}

export function refusal(code: ErrorCode, message: string): TidemarkError {
  return new TidemarkError(code, message, { outcome: 'failed' })
}
