/** Describes transactions for operators: a producer as its coordinator knows it, and the open transactions of a partition. */
import type { PartitionTransaction, TransactionDescription } from '../../protocol/gen/tidemark/v1/transaction_admin.ts'
import type { TransactionState } from '../../protocol/transactions/states.ts'
import { type Access, CLUSTER_NAME } from '../access/access.ts'
import type { Partition } from '../partitions/partition.ts'
import { type Participant, toParticipantSets } from './participants.ts'
import type { TransactionalProducer } from './producer-records.ts'

export function stateOf({ state, outcome }: TransactionalProducer): TransactionState {
  if (state === 'empty' || state === 'open') return state
  if (state === 'ending') return outcome?.marker.committed ? 'committing' : 'aborting'
  return outcome?.marker.committed ? 'committed' : 'aborted'
}

/**
 * Whether the caller may see the producer. The client library's transactional ids are generated, so that ACLs cannot name them in advance.
 * `describe` on the cluster therefore shows every producer, and a principal sees those that it has allocated.
 */
export function mayDescribe(access: Access, { id, owner }: TransactionalProducer): boolean {
  return (
    owner === access.principal || access.allows('describe', 'cluster', CLUSTER_NAME) || access.allows('describe', 'transactional-id', id)
  )
}

/** Describes a producer, without the participants that the caller may not describe. */
export function describeProducer(
  access: Access,
  producer: TransactionalProducer,
  coordinatorId: number,
  nowMs: number,
): TransactionDescription {
  const { id, producerId, epoch, owner = '', state, startedMs, timeoutMs, outcome } = producer
  const participants = state === 'empty' ? [] : [...producer.participants.values()]
  const isVisible = (participant: Participant): boolean =>
    (participant.kind === 'group' || access.allows('describe', 'topic', participant.topic)) &&
    (!('group' in participant) || access.allows('describe', 'group', participant.group))
  return {
    transactionalId: id,
    producerId,
    epoch,
    owner,
    state: stateOf(producer),
    ageMs: state === 'open' || state === 'ending' ? ageOf(startedMs, nowMs) : 0,
    timeoutMs,
    participants: toParticipantSets(participants.filter(isVisible)),
    participantCount: participants.length,
    lastOutcome: outcome === undefined ? '' : outcome.marker.committed ? 'committed' : 'aborted',
    lastCause: outcome?.cause ?? '',
    coordinatorId,
  }
}

/** The open transactions of a partition, oldest first. */
export function* openTransactionsOf(led: Partition, nowMs: number): Generator<PartitionTransaction, undefined> {
  const { topic, partition, stableOffset: lastStableOffset, highWatermark } = led
  for (const { producerId, epoch, firstOffset, startedMs } of led.log.transactions?.open.values() ?? [])
    yield { topic, partition, producerId, epoch, firstOffset, ageMs: ageOf(startedMs, nowMs), lastStableOffset, highWatermark }
}

function ageOf(startedMs: number, nowMs: number): number {
  return Math.max(0, Math.round(nowMs - startedMs))
}
