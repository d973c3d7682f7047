/** The request context for work that the node starts itself, without a client request. */
import { type Access, NODE_ACCESS } from '../access/access.ts'
import type { RequestContext } from '../access/request-context.ts'
import type { PartitionServices } from '../partitions/services.ts'

/** The client id of a node that writes the outcome of a job. Unlike other fields of a context, it reaches the leader of a forwarded write. */
const OUTCOME_WRITER = 'job-outcomes'

/**
 * Creates the request context for the node's own work. `purpose` takes the place of the peer address, so it selects the memory budget and
 * appears in error messages.
 */
export function nodeContext(
  broker: Pick<PartitionServices, 'connectionBudget'>,
  purpose: string,
  {
    access = NODE_ACCESS,
    signal = new AbortController().signal,
  }: { readonly access?: Access; readonly signal?: AbortSignal | undefined } = {},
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

/** Marks a node's context as that of dead letters or results. Workers cannot finish without them, so they may use the disk reserve. */
export function forOutcomes(context: RequestContext): RequestContext {
  return { ...context, clientId: OUTCOME_WRITER }
}

export function writesOutcomes(context: RequestContext): boolean {
  return context.access === NODE_ACCESS && context.clientId === OUTCOME_WRITER
}
