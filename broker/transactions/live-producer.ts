/** A loaded transactional producer: its stored state, plus the progress and heartbeats that are kept only in memory. No I/O. */
import { LIBRARY_PRODUCER_EXPIRY_MS, PARTICIPANTS_MAX, TRANSACTION_SILENCE_MS } from '../../protocol/transactions/limits.ts'
import type { Entity, EntityKind } from '../coordinator/shard.ts'
import { begin } from './decisions.ts'
import type { Inquiry } from './markers.ts'
import { memoryOfParticipants, PackedParticipants, type Participant, participantKey } from './participants.ts'
import { decodeRecord, encodeRecord, type ProducerRecord, type TransactionalProducer } from './producer-records.ts'
import { StaleConnectionError } from './stale-connection.ts'

/**
 * How long the completion of a transaction may stay unrecorded. A busy producer's next decision replaces the record sooner, which saves one
 * write per transaction. After a failover, the markers of an unrecorded completion are sent again.
 */
const RECORD_COMPLETION_AFTER_MS = 1000

/** The memory of a producer without its id and its participants. */
export const PRODUCER_BYTES = 750

/** An open transaction of the client library. The coordinator learns of it from heartbeats and inquiries. */
interface LibraryTransaction {
  /** When the transaction started (monotonic). */
  startedAtMs: number
  readonly participants: Map<string, Participant>
}

export class LiveProducer implements Entity<ProducerRecord> {
  readonly id: string
  writtenOffset = 0
  changedOffset = 0
  countedBytes = 0
  /** Resolves when all markers of the ending transaction are committed. Undefined unless they are being sent. */
  delivery: Promise<void> | undefined
  /** After a failed write, background work on this producer pauses until this monotonic time. */
  retryAtMs = 0
  #current: TransactionalProducer | undefined
  /** Whether the last record only repeated the state. Such a record says nothing about the client, because any caller can cause one. */
  #isRewrite = false
  #isCompletionUnrecorded = false
  #library: LibraryTransaction | undefined
  /** When the producer last changed or its client was last known to be alive (monotonic). */
  #heardAtMs = 0
  /** The newest Kafka connection that has sent an end request in the current epoch. */
  #newestConnection = 0

  constructor(id: string) {
    this.id = id
  }

  get current(): TransactionalProducer | undefined {
    return this.#current
  }

  get isGone(): boolean {
    return this.#current === undefined
  }

  get memoryBytes(): number {
    return PRODUCER_BYTES + 2 * this.id.length + (this.#current === undefined ? 0 : memoryOfParticipants(this.#current.participants))
  }

  /** Whether the coordinator has no timeout to watch and nothing to complete. */
  get isIdle(): boolean {
    const state = this.#current?.state
    return state !== 'open' && state !== 'ending' && this.#library === undefined && !this.#isCompletionUnrecorded
  }

  apply({ value }: ProducerRecord): void {
    if (value?.producerId !== this.#current?.producerId || value?.epoch !== this.#current?.epoch) {
      this.#library = undefined
      this.#newestConnection = 0
    }
    this.#isRewrite = value === this.#current
    const needsPacking = value?.state === 'ended' && !(value.participants instanceof PackedParticipants)
    this.#current = needsPacking ? { ...value, participants: new PackedParticipants(value.participants) } : (value ?? undefined)
    this.#isCompletionUnrecorded = false
  }

  changed(nowMs: number): void {
    if (!this.#isRewrite) this.#heardAtMs = nowMs
  }

  abortRequests(): void {}

  /** Called when every marker of the ending transaction is committed. */
  complete(): void {
    this.#current = this.#current && { ...this.#current, state: 'ended' }
    this.#isCompletionUnrecorded = true
  }

  isCompletionDue(monotonicMs: number): boolean {
    return this.#isCompletionUnrecorded && monotonicMs - this.#heardAtMs >= RECORD_COMPLETION_AFTER_MS
  }

  /** Records that the library's transaction in the current epoch is open, from a heartbeat or from a participant's inquiry. */
  noteOpen(monotonicMs: number, inquiry?: Inquiry): void {
    const aliveAtMs = monotonicMs - (inquiry?.ageMs ?? 0)
    this.#heardAtMs = Math.max(this.#heardAtMs, aliveAtMs)
    this.#library ??= { startedAtMs: aliveAtMs, participants: new Map() }
    this.#library.startedAtMs = Math.min(this.#library.startedAtMs, aliveAtMs)
    const { participants } = this.#library
    if (inquiry !== undefined && participants.size < PARTICIPANTS_MAX)
      participants.set(participantKey(inquiry.participant), inquiry.participant)
  }

  /** The state with the open transaction, if there is one. For the client library, it has only the participants that have inquired. */
  openTransaction(nowMs: number, monotonicMs: number): TransactionalProducer | undefined {
    const current = this.#current
    if (current?.state === 'open') return current
    if (current === undefined || current.state === 'ending' || this.#library === undefined) return undefined
    const { startedAtMs, participants } = this.#library
    return { ...begin(current, Math.round(nowMs - (monotonicMs - startedAtMs))), participants: new Map(participants) }
  }

  /** Why the open transaction must be aborted now, if it must. `nowMs` is undefined while the cluster time is unknown. */
  overdue(nowMs: number | undefined, monotonicMs: number): 'timeout' | 'silence' | undefined {
    const current = this.#current
    if (current?.state === 'open') return (nowMs ?? 0) - current.startedMs >= current.timeoutMs ? 'timeout' : undefined
    if (current === undefined || current.state === 'ending' || this.#library === undefined) return undefined
    if (monotonicMs - this.#library.startedAtMs >= current.timeoutMs) return 'timeout'
    return monotonicMs - this.#heardAtMs >= TRANSACTION_SILENCE_MS ? 'silence' : undefined
  }

  /** A Kafka producer is kept for at least its transaction timeout, because its client may repeat the commit for that long. */
  isExpired(nowMs: number, idExpiryMs: number): boolean {
    const current = this.#current
    if (current === undefined || !this.isIdle) return false
    return nowMs - current.updatedMs >= (current.owner === undefined ? Math.max(idExpiryMs, current.timeoutMs) : LIBRARY_PRODUCER_EXPIRY_MS)
  }

  /**
   * Throws if a newer connection has sent an end request in this epoch. The client has then given up on this connection, and its delayed
   * request would end a later transaction, because Kafka's classic protocol does not identify transactions (KAFKA-17754).
   */
  checkConnection(connection: number): void {
    if (connection < this.#newestConnection) throw new StaleConnectionError(`a newer connection has ended a transaction of ${this.id}`)
    this.#newestConnection = connection
  }
}

export const PRODUCERS: EntityKind<LiveProducer, ProducerRecord> = {
  noun: 'transaction',
  plural: 'transactions',
  create: (id) => new LiveProducer(id),
  keyOf: ({ id }) => id,
  encode: encodeRecord,
  decode: decodeRecord,
}
