/** The current user, the serving node and the user's permissions. The console hides actions that the user is not permitted to perform. */
import { CallError, call, httpRequest, isLoggedIn, setOwnNode } from './call.ts'
import { syncClock } from './clock.ts'
import { shared } from './shared.ts'
import { useLoaded } from './use-loaded.ts'

export interface Session {
  readonly nodeId: number
  readonly clusterId: string
  readonly version: string
  /** Null for an anonymous user. */
  readonly user: string | null
  /** Whether authentication is enabled on the node. */
  readonly hasUsers: boolean
  /** Whether ACLs are enforced. If so, an operation that no ACL allows is denied. */
  readonly enforcesRights: boolean
  /** Whether the audit log (the topic `__audit`) is enabled. */
  readonly hasAudit: boolean
  /** Whether the node has an `archive.url`, or a topic has been archived. */
  readonly hasArchive: boolean
  /** The node's `console` setting. A read-only console hides the controls that make changes. */
  readonly mode: 'on' | 'read-only'
  readonly allowed: Readonly<Record<ResourceType, readonly string[]>>
}

export type ResourceType = 'cluster' | 'topic' | 'group' | 'subject'

export interface Resource {
  readonly topic?: string
  readonly group?: string
  readonly subject?: string
}

export function loadSession({ topic = '', group = '', subject = '' }: Resource = {}): Promise<Session> {
  const path = `/console/session?${new URLSearchParams({ topic, group, subject })}`
  return shared(`${path} ${isLoggedIn()}`, async () => {
    let session: Session | undefined
    try {
      const response = await httpRequest(path)
      syncClock(response)
      session = (await response.json()) as Session
      return session
    } finally {
      setOwnNode(session?.nodeId)
    }
  })
}

export interface UserPermissions {
  /** Whether the user has a permission, such as `describe`. */
  readonly allows: (operation: string, type: ResourceType) => boolean
  /** Like `allows`, but always false in a read-only console. Use it for controls that make changes. */
  readonly canChange: (operation: string, type: ResourceType) => boolean
}

/** The user's permissions on the cluster and on the given topic, group and subject. Everything is denied until they have loaded. */
export function usePermissions(resource: Resource = {}): UserPermissions {
  const { value } = useLoaded(() => loadSession(resource), [resource])
  const allows: UserPermissions['allows'] = (operation, type) => value?.allowed[type].includes(operation) === true
  return { allows, canChange: (operation, type) => value?.mode === 'on' && allows(operation, type) }
}

/** Guards a request with a condition that a node below feature level 9 would ignore. Any node can be the one that evaluates it. */
export async function checkUpgraded(change: string): Promise<void> {
  const { nodes } = await call('Cluster', 'describeCluster', {})
  if (nodes.some(({ featureLevel = 0 }) => Number(featureLevel) < 9))
    throw new CallError('UPGRADE_REQUIRED', `Until every node is upgraded, use the command line to ${change}.`, 'failed')
}
