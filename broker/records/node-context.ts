/** The context of what a node does by itself, and nobody asks for at the moment. */
import { type Access, NODE_ACCESS } from '../access/access.ts'
import type { Broker } from '../broker.ts'
import type { RequestContext } from '../access/request-context.ts'

/** `purpose` says in budgets and messages whose requests these are. */
export function nodeContext(
  broker: Broker,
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
