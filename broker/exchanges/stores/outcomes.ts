/** Translates the settlement of a message into the outcome of a job, for durable queues. Pure. */
import type { MessageSettlement } from '../../../protocol/gen/tidemark/v1/exchange_nodes.ts'
import { REQUEUED_AT_BACK } from '../../queues/state/exchange-rules.ts'
import type { SettlementOutcome } from '../../queues/state/round.ts'
import { type Action, DEFER_MS, deadLetterHolderOf, LEASE_MS } from './store.ts'

const OUTCOMES: Readonly<Record<Exclude<Action, 'defer'>, SettlementOutcome>> = {
  ack: { kind: 'done' },
  requeue: { kind: 'retry', delayMs: 0, reason: 'the message was requeued' },
  'requeue-at-back': { kind: 'retry', delayMs: 0, reason: REQUEUED_AT_BACK },
  release: { kind: 'return' },
  extend: { kind: 'extend', leaseMs: LEASE_MS },
}

export function outcomeOf(settlement: MessageSettlement): SettlementOutcome {
  const action = settlement.action as Action
  // Only a coordinator of an earlier version applies the delay.
  return action === 'defer' ? { kind: 'retry', delayMs: DEFER_MS, reason: deadLetterHolderOf(settlement) } : OUTCOMES[action]
}
