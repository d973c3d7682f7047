/** The stored state of a transactional producer, and its encoding in `__transaction_state`. Pure. */
import { asBuffer } from '../../protocol/bytes/buffers.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { type TransactionOutcomeValue, TransactionalProducerValue } from '../../protocol/gen/tidemark/v1/transaction_records.ts'
import type { Marker, ProducerEpoch } from './markers.ts'
import { fromParticipantSets, type Participants, participantsOf, toParticipantSets } from './participants.ts'

/**
 * ```
 * empty ──first participant──> open ──outcome stored──> ending ──all markers committed──> ended ──first participant──> open …
 * ```
 * The client library lists its participants only when it ends a transaction, so its producers are never stored as `open`.
 */
const STATES = ['empty', 'open', 'ending', 'ended'] as const
export type TransactionPhase = (typeof STATES)[number]

/** The cause of a transaction's end. All causes except `client` abort it. */
const CAUSES = ['client', 'timeout', 'silence', 'fenced', 'operator', 'abandoned', 'refused'] as const
export type EndCause = (typeof CAUSES)[number]

export interface TransactionOutcome {
  readonly marker: Marker
  readonly cause: EndCause
  /** The id and epoch for the next transaction. A retry of the end request gets these, even if another client has taken over since. */
  readonly next: ProducerEpoch
}

export interface TransactionalProducer extends ProducerEpoch {
  readonly id: string
  /** The principal that allocated a producer of the client library. Undefined for a Kafka producer, which ACLs on `id` protect. */
  readonly owner: string | undefined
  readonly timeoutMs: number
  readonly state: TransactionPhase
  /** The number, participants and start time (Unix milliseconds) of the open transaction, or else of the last one. */
  readonly number: number
  readonly participants: Participants
  readonly startedMs: number
  readonly updatedMs: number
  /** The earlier id and epoch of the client that still owns the producer, if it may not know the current ones. */
  readonly previous: ProducerEpoch | undefined
  /** The outcome of the last transaction that has ended. */
  readonly outcome: TransactionOutcome | undefined
}

/** A record of `__transaction_state`. A null value is a tombstone. */
export interface ProducerRecord {
  readonly id: string
  readonly value: TransactionalProducer | null
}

export function encodeRecord({ id, value }: ProducerRecord): { readonly key: Buffer; readonly value: Buffer | null } {
  const message = value && { ...value, participants: toParticipantSets(value.participants.values()) }
  return { key: Buffer.from(id), value: message && asBuffer(TransactionalProducerValue.encode(message).finish()) }
}

/** Decodes a record of `__transaction_state`. Throws `CORRUPT_LOG` if it is malformed. */
export function decodeRecord(key: Buffer | null, value: Buffer | null): ProducerRecord {
  const id = key?.toString() ?? ''
  try {
    return { id, value: value && producerOf(id, TransactionalProducerValue.decode(value)) }
  } catch (error) {
    const message = `cannot decode the state of transactional id ${JSON.stringify(id.slice(0, 80))}: ${TidemarkError.from(error).message}`
    throw new TidemarkError('CORRUPT_LOG', message, { cause: error })
  }
}

function producerOf(
  id: string,
  { owner, state, participants, previous, outcome, ...value }: TransactionalProducerValue,
): TransactionalProducer {
  if (state === 'ending' && outcome === undefined) throw new TidemarkError('CORRUPT_LOG', 'a transaction is ending without an outcome')
  return {
    ...value,
    id,
    owner,
    state: oneOf(STATES, state),
    participants: participantsOf(fromParticipantSets(participants)),
    previous,
    outcome: outcome && outcomeOf(outcome),
  }
}

function outcomeOf({ marker, cause, next }: TransactionOutcomeValue): TransactionOutcome {
  if (marker === undefined || next === undefined) throw new TidemarkError('CORRUPT_LOG', 'the outcome is incomplete')
  return { marker, cause: oneOf(CAUSES, cause), next }
}

function oneOf<Name extends string>(names: readonly Name[], text: string): Name {
  const name = names.find((known) => known === text)
  if (name === undefined) throw new TidemarkError('CORRUPT_LOG', `${JSON.stringify(text.slice(0, 80))} is none of ${names.join(', ')}`)
  return name
}
