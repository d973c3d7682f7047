/**
 * Refuses a JSON request that changes an empty selection. Protobuf encodes an empty list like an omitted one, which selects everything, so
 * only the JSON form shows the difference.
 */
import { invalidRequest } from '../../limits/request-checks.ts'

/** The methods for which an omitted `topics` or `partitions`, or a filter without fields, selects everything. */
const METHODS = new Set([
  'Access/RemoveRules',
  'Cluster/ElectLeaders',
  'Cluster/Reassign',
  'Groups/DeleteOffsets',
  'Groups/ResetOffsets',
  'Mirrors/PromoteMirror',
  'Queues/PurgeQueues',
  'Queues/ResetQueue',
])

interface Selection {
  readonly topics?: readonly Selection[] | null
  readonly partitions?: readonly unknown[] | null
  readonly filters?: readonly object[] | null
}

/** `request` must already have been validated against the method's request message. */
export function checkSelections(method: string, request: unknown): void {
  if (!METHODS.has(method)) return
  const { topics, partitions, filters } = (request as { readonly choice?: Selection | null }).choice ?? (request as Selection)
  if (topics?.length === 0) throw invalidRequest('"topics" is an empty list; list the topics to change')
  if (partitions?.length === 0 || topics?.some((topic) => topic.partitions?.length === 0))
    throw invalidRequest('"partitions" is an empty list; omit it to select all')
  if (filters?.some((filter) => Object.keys(filter).length === 0))
    throw invalidRequest('a filter without fields would remove every ACL; set at least one field')
}
