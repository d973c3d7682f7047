/**
 * The coordinator's state machine: computes a producer's next state and the response from its current state and a request. Pure.
 *
 * An outcome never changes once it is stored. A producer's next transaction is decided only after every marker of the last one is committed;
 * until then, requests get `CONCURRENT_TRANSACTIONS`.
 */
import { nextTransactionNumber } from '../../protocol/records/control-batch.ts'
import { type ErrorCode, TidemarkError } from '../../protocol/errors.ts'
import { PARTICIPANTS_MAX, TRANSACTION_EPOCH_MAX, TRANSACTION_SILENCE_MS } from '../../protocol/transactions/limits.ts'
import { formatDuration } from '../../protocol/text/units.ts'
import type { Inquiry, ProducerEpoch, Resolution } from './markers.ts'
import { type Participant, participantKey, type Participants, participantsOf } from './participants.ts'
import type { EndCause, TransactionalProducer, TransactionOutcome } from './producer-records.ts'

export interface Step<Result> {
  /** The state to store. Undefined if nothing changes. */
  readonly next?: TransactionalProducer | undefined
  readonly result: Result
}

export interface DecisionContext {
  /** The current time, in milliseconds since the Unix epoch. */
  readonly nowMs: number
  /** An unused producer id of this shard. It is needed for a new producer, and when a producer has used its last epoch. */
  readonly spareProducerId?: number | undefined
}

export interface InitRequest {
  readonly id: string
  readonly owner?: string | undefined
  readonly timeoutMs: number
  /** The id and epoch of a client that initializes its producer again. Undefined for a new client, which fences the previous one. */
  readonly expected?: ProducerEpoch | undefined
}

export interface Registration extends ProducerEpoch {
  readonly id: string
  readonly participants: readonly Participant[]
  /** True adds the participants, and opens a transaction if necessary. False only verifies that they belong to the open one. */
  readonly add: boolean
}

interface CommitOrAbort extends ProducerEpoch {
  readonly commit: boolean
  /** Why the transaction cannot commit, such as a missing permission. It has no effect on the retry of a commit that has succeeded. */
  readonly refusal?: TidemarkError | undefined
}

export interface EndRequest extends CommitOrAbort {
  readonly id: string
  /** False in Kafka's classic protocol, in which the next transaction keeps the epoch. */
  readonly bumpsEpoch: boolean
}

export interface LibraryEndRequest extends CommitOrAbort {
  readonly participants: readonly Participant[]
}

const NO_PARTICIPANTS: Participants = new Map()

/** Starts a new epoch, which fences earlier clients. If a transaction is open, aborts it instead and returns no result. */
export function initProducer(
  current: TransactionalProducer | undefined,
  { id, owner, timeoutMs, expected }: InitRequest,
  context: DecisionContext,
): Step<ProducerEpoch | undefined> {
  const initialized = { id, owner, timeoutMs, state: 'empty', updatedMs: context.nowMs, previous: expected } as const
  if (current === undefined) {
    const result = { producerId: spareProducerId(id, context), epoch: 0 }
    return { next: { ...initialized, ...result, number: 0, participants: NO_PARTICIPANTS, startedMs: 0, outcome: undefined }, result }
  }
  const isPrevious = expected !== undefined && isSame(expected, current.previous)
  if (expected !== undefined && !isPrevious && !isSame(expected, current)) throw fencedError(current, expected)
  if (current.state === 'open')
    return { next: { ...abortTransaction(current, 'fenced', context.nowMs), previous: expected }, result: undefined }
  checkNotEnding(current)
  // The client has not received the response to its last request.
  if (isPrevious && current.state === 'empty') return { result: epochOf(current) }
  const result = nextEpochOf(current, context)
  return { next: { ...current, ...initialized, ...result }, result }
}

/** Adds or verifies participants of a Kafka producer's transaction. The result is the number of that transaction. */
export function registerParticipants(stored: TransactionalProducer | undefined, request: Registration, nowMs: number): Step<number> {
  const current = requireProducer(stored, request.id)
  if (!isUsable(current, request)) throw fencedError(current, request)
  const open = current.state === 'open' ? current.participants : NO_PARTICIPANTS
  const added = request.participants.filter((participant) => !open.has(participantKey(participant)))
  if (added.length === 0) return { result: current.number }
  if (!request.add)
    throw refusal('INVALID_TXN_STATE', `${nameOf(added[0] as Participant)} was not added to the transaction of ${current.id}`)
  checkNotEnding(current)
  const participants = participantsOf([...open.values(), ...added])
  checkParticipantCount(participants.size)
  const next = { ...(current.state === 'open' ? current : begin(current, nowMs)), participants, updatedMs: nowMs }
  return { next, result: next.number }
}

/** Ends a Kafka producer's transaction. The result is the id and epoch for the next one, or the error if a commit was refused. */
export function endTransaction(
  stored: TransactionalProducer | undefined,
  request: EndRequest,
  context: DecisionContext,
): Step<ProducerEpoch | TidemarkError> {
  const current = requireProducer(stored, request.id)
  const { commit, bumpsEpoch } = request
  const isCurrent = isUsable(current, request)
  if (isCurrent && (current.state === 'open' || (bumpsEpoch && !commit))) {
    checkNotEnding(current)
    const open = current.state === 'open' ? current : begin(current, context.nowMs)
    const result = bumpsEpoch ? nextEpochOf(current, context) : epochOf(current)
    const { ended, refused } = decideRequested(open, request, { next: result, bumpsEpoch }, context.nowMs)
    if (refused === undefined) return { next: ended, result }
    // The error does not tell the client its new epoch, so it may initialize the producer again with the old one.
    const next = { ...ended, previous: bumpsEpoch ? epochOf(open) : undefined }
    return { next, result: refusal('TRANSACTION_ABORTED', `the transaction was aborted: ${refused.message}`) }
  }
  const outcome = outcomeFor(current, request)
  if (outcome?.cause === 'client') return { result: repeatedEnd(current, outcome, commit).next }
  if (outcome?.cause === 'refused') return { result: commit ? abortedError(current, request) : outcome.next }
  if (isCurrent) throw refusal('INVALID_TXN_STATE', `${current.id} has no open transaction`)
  // The coordinator has aborted the transaction, and no other client has taken over. This client can continue with the new epoch.
  if (bumpsEpoch && !commit && isSame(request, current.previous) && current.epoch <= TRANSACTION_EPOCH_MAX)
    return { result: epochOf(current) }
  throw fencedError(current, request)
}

/** Ends a transaction of the client library. The result is its outcome, or the error if a commit was turned into an abort. */
export function endLibraryTransaction(
  current: TransactionalProducer,
  request: LibraryEndRequest,
  startedMs: number,
  nowMs: number,
): Step<TransactionOutcome | TidemarkError> {
  const { commit, participants } = request
  if (!isUsable(current, request)) {
    const outcome = outcomeFor(current, request)
    if (outcome?.cause === 'client') return { result: repeatedEnd(current, outcome, commit) }
    if (outcome !== undefined && !commit) return { result: outcome }
    throw abortedError(current, request)
  }
  checkNotEnding(current)
  const next = { producerId: current.producerId, epoch: current.epoch + 1 }
  const open = { ...begin(current, startedMs), participants: participantsOf(participants) }
  const { ended, refused } = decideRequested(open, request, { next, bumpsEpoch: true }, nowMs)
  return { next: ended, result: refused ?? (ended.outcome as TransactionOutcome) }
}

/** Throws unless the client library may still write in this epoch. */
export function checkLibraryEpoch(current: TransactionalProducer, client: ProducerEpoch): void {
  if (!isUsable(current, client)) throw abortedError(current, client)
}

/** Aborts the open transaction on the coordinator's own initiative. The new epoch fences the client's writes and its commit. */
export function abortTransaction(open: TransactionalProducer, cause: Exclude<EndCause, 'client'>, nowMs: number): TransactionalProducer {
  const next = { producerId: open.producerId, epoch: open.epoch + 1 }
  return { ...decide(open, { committed: false, cause, next, bumpsEpoch: true }, nowMs), previous: epochOf(open) }
}

/** Answers a participant that has an open transaction. `current` is undefined if no producer has the id. */
export function resolveInquiry(current: TransactionalProducer | undefined, inquiry: Inquiry): Resolution {
  if (current === undefined) return { pending: false, marker: undefined, fenced: false }
  const isIncluded = current.participants.has(participantKey(inquiry.participant))
  const isOpen = current.state === 'open'
  if (isUsable(current, inquiry) && (current.owner !== undefined || (isOpen && isIncluded))) return PENDING
  const marker = isIncluded && !isOpen ? outcomeFor(current, inquiry)?.marker : undefined
  const isPast = current.producerId !== inquiry.producerId || inquiry.epoch < current.epoch
  return { pending: false, marker, fenced: isPast && inquiry.epoch <= TRANSACTION_EPOCH_MAX }
}

export const PENDING: Resolution = { pending: true, marker: undefined, fenced: false }

/** Returns the state with a new open transaction that has no participants yet. */
export function begin(current: TransactionalProducer, startedMs: number): TransactionalProducer {
  const number = nextTransactionNumber(current.number)
  return { ...current, state: 'open', number, participants: NO_PARTICIPANTS, startedMs, previous: undefined }
}

export function checkParticipantCount(count: number): void {
  if (count <= PARTICIPANTS_MAX) return
  throw refusal('LIMIT_EXCEEDED', `the transaction would include ${count} partitions and groups, at most ${PARTICIPANTS_MAX} are allowed`)
}

export function requireProducer(current: TransactionalProducer | undefined, id: string): TransactionalProducer {
  if (current !== undefined) return current
  throw refusal('INVALID_PRODUCER_ID_MAPPING', `transactional producer ${id} has expired or was never initialized`)
}

/** Whether the client has the producer's current id and epoch, and the epoch is not exhausted. */
export function isUsable(current: TransactionalProducer, client: ProducerEpoch): boolean {
  return isSame(client, current) && current.epoch <= TRANSACTION_EPOCH_MAX
}

type Ending = Pick<TransactionOutcome, 'cause' | 'next'> & { readonly committed: boolean; readonly bumpsEpoch: boolean }

function decide(open: TransactionalProducer, { committed, cause, next, bumpsEpoch }: Ending, nowMs: number): TransactionalProducer {
  const { producerId, epoch, number } = open
  const marker = { producerId, epoch, nextEpoch: bumpsEpoch ? epoch + 1 : epoch, number, committed }
  return { ...open, ...next, state: 'ending', updatedMs: nowMs, outcome: { marker, cause, next } }
}

/** Ends the transaction as its client requests, except that a commit with a refusal becomes an abort. `refused` is then that refusal. */
function decideRequested(
  open: TransactionalProducer,
  request: CommitOrAbort,
  epochs: Pick<Ending, 'next' | 'bumpsEpoch'>,
  nowMs: number,
): { readonly ended: TransactionalProducer; readonly refused: TidemarkError | undefined } {
  const refused = request.commit ? request.refusal : undefined
  const committed = request.commit && refused === undefined
  return { ended: decide(open, { ...epochs, committed, cause: refused ? 'refused' : 'client' }, nowMs), refused }
}

function repeatedEnd({ id }: TransactionalProducer, outcome: TransactionOutcome, commit: boolean): TransactionOutcome {
  const { marker } = outcome
  if (marker.committed === commit) return outcome
  throw refusal('INVALID_TXN_STATE', `the transaction of ${id} is already ${marker.committed ? 'committed' : 'aborted'}`)
}

/** The outcome of the last transaction, if it had the client's id and epoch. */
function outcomeFor({ outcome }: TransactionalProducer, client: ProducerEpoch): TransactionOutcome | undefined {
  return isSame(client, outcome?.marker) ? outcome : undefined
}

function nextEpochOf({ id, producerId, epoch }: TransactionalProducer, context: DecisionContext): ProducerEpoch {
  return epoch < TRANSACTION_EPOCH_MAX ? { producerId, epoch: epoch + 1 } : { producerId: spareProducerId(id, context), epoch: 0 }
}

function spareProducerId(id: string, { spareProducerId }: DecisionContext): number {
  if (spareProducerId !== undefined) return spareProducerId
  throw refusal('CONCURRENT_TRANSACTIONS', `another request has changed transactional producer ${id}`)
}

function checkNotEnding({ id, state }: TransactionalProducer): void {
  if (state === 'ending') throw refusal('CONCURRENT_TRANSACTIONS', `the last transaction of ${id} is still being completed`)
}

function fencedError(current: TransactionalProducer, client: ProducerEpoch): TidemarkError {
  const { id, producerId, epoch, previous, outcome } = current
  if (![producerId, previous?.producerId, outcome?.marker.producerId].includes(client.producerId))
    return refusal('INVALID_PRODUCER_ID_MAPPING', `transactional id ${id} has the producer id ${producerId}, not ${client.producerId}`)
  const why = abortReason(current, client) ?? `its epoch is ${client.epoch}, and the current one is ${epoch}`
  return refusal('PRODUCER_FENCED', `the producer with transactional id ${id} was fenced: ${why}`)
}

/** `TRANSACTION_ABORTED` if the coordinator has aborted the client's transaction. Otherwise the client was fenced. */
function abortedError(current: TransactionalProducer, client: ProducerEpoch): TidemarkError {
  const why = abortReason(current, client)
  return why === undefined ? fencedError(current, client) : refusal('TRANSACTION_ABORTED', why)
}

/** Explains why the coordinator has aborted the client's transaction. Undefined if it has not. */
function abortReason(current: TransactionalProducer, client: ProducerEpoch): string | undefined {
  const reasons: Record<EndCause, string | undefined> = {
    client: undefined,
    timeout: `the transaction was aborted after its timeout of ${formatDuration(current.timeoutMs)}`,
    silence: `the transaction was aborted after ${formatDuration(TRANSACTION_SILENCE_MS)} without a heartbeat from its client`,
    fenced: 'the transaction was aborted because the producer was initialized again',
    operator: 'the transaction was aborted by an operator',
    abandoned: 'the transaction was aborted because its consumer has left the group',
    refused: 'the transaction was aborted because one of its topics or groups was deleted or is not authorized',
  }
  return reasons[outcomeFor(current, client)?.cause ?? 'client']
}

function nameOf(participant: Participant): string {
  if (participant.kind === 'delayed') return `the delayed records of ${participant.topic}`
  if (participant.kind === 'run') return `a run of ${participant.topic}`
  return participant.kind === 'group' ? `group ${participant.group}` : `${participant.topic}-${participant.partition}`
}

function epochOf({ producerId, epoch }: ProducerEpoch): ProducerEpoch {
  return { producerId, epoch }
}

function isSame(a: ProducerEpoch, b: ProducerEpoch | undefined): boolean {
  return a.producerId === b?.producerId && a.epoch === b.epoch
}

function refusal(code: ErrorCode, message: string): TidemarkError {
  return new TidemarkError(code, message, { outcome: 'failed' })
}
