/** Who looks, at which node, and what they may do. What they may not is not offered. */
import { ask, isLoggedIn, knowOwnNode } from './call.ts'
import { syncClock } from './clock.ts'
import { shared } from './shared.ts'
import { useLoaded } from './use-loaded.ts'

export interface Session {
  readonly nodeId: number
  readonly clusterId: string
  readonly version: string
  /** Null: nobody has logged in. */
  readonly user: string | null
  /** Whether the node asks who calls. */
  readonly hasUsers: boolean
  /** Whether rules count: what none allows is refused. */
  readonly enforcesRights: boolean
  /** Whether the topic `__audit` is told who does what. */
  readonly hasAudit: boolean
  /** The setting `console`. */
  readonly mode: 'on' | 'read-only'
  readonly allowed: Readonly<Record<ResourceType, readonly string[]>>
}

export type ResourceType = 'cluster' | 'topic' | 'group'

export interface Resource {
  readonly topic?: string
  readonly group?: string
}

export function loadSession({ topic = '', group = '' }: Resource = {}): Promise<Session> {
  const path = `/console/session?${new URLSearchParams({ topic, group })}`
  return shared(`${path} ${isLoggedIn()}`, async () => {
    let session: Session | undefined
    try {
      const response = await ask(path)
      syncClock(response)
      session = (await response.json()) as Session
      return session
    } finally {
      knowOwnNode(session?.nodeId)
    }
  })
}

export interface Rights {
  /** May look at it, by an operation such as `describe`. */
  readonly allows: (operation: string, type: ResourceType) => boolean
  /** The same for what changes something, which a console that is read-only never offers. */
  readonly canChange: (operation: string, type: ResourceType) => boolean
}

/** What somebody may do with the cluster, and with this topic and this group. Until that is known: nothing. */
export function useRights(resource: Resource = {}): Rights {
  const { value } = useLoaded(() => loadSession(resource), [resource], 0)
  const allows: Rights['allows'] = (operation, type) => value?.allowed[type].includes(operation) === true
  return { allows, canChange: (operation, type) => value?.mode === 'on' && allows(operation, type) }
}
