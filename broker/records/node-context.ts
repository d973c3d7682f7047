/** The request context for work that the node starts itself, without a client request. */
import { type Access, NODE_ACCESS } from '../access/access.ts'
import type { RequestContext } from '../access/request-context.ts'
import type { PartitionServices } from '../partitions/services.ts'

/**
 * Creates the request context for the node's own work. `purpose` takes the place of the peer address, so it selects the memory budget and
 * appears in error messages.
 */
export function nodeContext(
  broker: Pick<PartitionServices, 'connectionBudget'>,
  purpose: string,
  { access = NODE_ACCESS, signal = new AbortController().signal }: { readonly access?: Access; readonly signal?: AbortSignal } = {},
): RequestContext {
  return {
    peer: purpose,
    listener: '',
    arrivedAt: 0,
    clientId: undefined,
    access,
    signal,
    deadlineMs: Number.POSITIVE_INFINITY,
    budget: broker.connectionBudget(purpose),
    electionWaitMs: 0,
    isForwarded: false,
  }
}
