/**
 * The coordinator of the transaction model, with one producer. Its state is the number of a `LiveProducer`, and each method returns the
 * next state. The methods call the production decisions in the same way as `broker/transactions/coordinator.ts`.
 */
import * as decisions from '../../../broker/transactions/decisions.ts'
import { LiveProducer } from '../../../broker/transactions/live-producer.ts'
import type { Marker, ProducerEpoch, Resolution } from '../../../broker/transactions/markers.ts'
import type { Participant, PartitionParticipant } from '../../../broker/transactions/participants.ts'
import {
  decodeRecord,
  encodeRecord,
  type TransactionalProducer,
  type TransactionOutcome,
} from '../../../broker/transactions/producer-records.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import { Interned } from './interned.ts'
import type { TransactionBounds } from './transaction-bounds.ts'

export const PRODUCER_ID = 7

const ID = 'model'
const TIMEOUT_MS = 60_000
const CONTEXT = { nowMs: 0, spareProducerId: 8 }

export interface Handled<Result> {
  readonly state: number
  readonly result: Result | TidemarkError
}

/** One call that changes a producer. A `LiveProducer` cannot be copied, so each state keeps the calls that have led to it. */
type Change = (producer: LiveProducer) => void

interface State {
  readonly changes: readonly Change[]
  readonly current: TransactionalProducer
  /** The last record in `__transaction_state`. */
  readonly stored: TransactionalProducer
}

export class ModelCoordinators {
  readonly initial: number
  readonly #states = new Interned<State>()

  constructor({ protocol, firstEpoch }: TransactionBounds) {
    const request = { id: ID, owner: protocol === 'library' ? 'User:model' : undefined, timeoutMs: TIMEOUT_MS }
    const { next } = decisions.initProducer(undefined, request, { nowMs: 0, spareProducerId: PRODUCER_ID })
    this.initial = this.#loaded({ ...(next as TransactionalProducer), epoch: firstEpoch })
  }

  /** The marker that the coordinator is sending, and the partitions that need it. */
  ending(state: number): { readonly marker: Marker; readonly partitions: readonly number[] } | undefined {
    const { current } = this.#states.get(state)
    if (current.state !== 'ending' || current.outcome === undefined) return undefined
    return { marker: current.outcome.marker, partitions: partitionsOf(current) }
  }

  /** Returns the state after every participant has confirmed the marker. */
  complete(state: number): number {
    const { changes, stored } = this.#states.get(state)
    return this.#numberOf([...changes, (producer) => producer.complete()], stored)
  }

  /** Returns the state of a new coordinator, which has only the stored record. */
  failOver(state: number): number {
    return this.#loaded(this.#states.get(state).stored)
  }

  /** Returns the state after the open transaction, if there is one, has timed out. */
  timeOut(state: number): number {
    return this.#handle(state, (producer) => {
      const cause = producer.overdue(TIMEOUT_MS, TIMEOUT_MS)
      const open = producer.openTransaction(0, 0)
      return { next: cause && open && decisions.abortTransaction(open, cause, 0), result: undefined }
    }).state
  }

  init(state: number, expected: ProducerEpoch | undefined): Handled<ProducerEpoch | undefined> {
    return this.#handle(state, ({ current }) => decisions.initProducer(current, { id: ID, timeoutMs: TIMEOUT_MS, expected }, CONTEXT))
  }

  register(state: number, { producerId, epoch }: ProducerEpoch, partition: number, add: boolean): Handled<number> {
    const request = { id: ID, producerId, epoch, participants: [participantOf(partition)], add }
    return this.#handle(state, ({ current }) => decisions.registerParticipants(current, request, 0))
  }

  /** `connection` is undefined in the protocol V2. */
  end(state: number, { producerId, epoch }: ProducerEpoch, commit: boolean, connection: number | undefined): Handled<ProducerEpoch> {
    const request = { id: ID, producerId, epoch, commit, bumpsEpoch: connection === undefined }
    return this.#handle(state, (producer) => {
      const current = producer.current as TransactionalProducer
      if (connection !== undefined && decisions.isUsable(current, request)) producer.checkConnection(connection)
      return decisions.endTransaction(current, request, CONTEXT) as decisions.Step<ProducerEpoch>
    })
  }

  endLibrary(state: number, { producerId, epoch }: ProducerEpoch, commit: boolean, partitions: readonly number[]): Handled<ProducerEpoch> {
    const request = { producerId, epoch, commit, participants: partitions.map(participantOf) }
    return this.#handle(state, ({ current }) => {
      const { next, result } = decisions.endLibraryTransaction(current as TransactionalProducer, request, 0, 0)
      return { next, result: (result as TransactionOutcome).next }
    })
  }

  heartbeat(state: number, client: ProducerEpoch): number {
    return this.#handle(state, (producer) => {
      decisions.checkLibraryEpoch(producer.current as TransactionalProducer, client)
      return { result: producer.noteOpen(0) }
    }).state
  }

  resolve(state: number, { producerId, epoch }: ProducerEpoch, partition: number): Handled<Resolution> {
    const inquiry = { producerId, epoch, participant: participantOf(partition), ageMs: 0, abandoned: false }
    return this.#handle(state, (producer) => {
      const current = producer.current as TransactionalProducer
      const isKnown = producerId === current.producerId || producerId === current.outcome?.marker.producerId
      const result = decisions.resolveInquiry(isKnown ? current : undefined, inquiry)
      if (result.pending && current.owner !== undefined) producer.noteOpen(0, inquiry)
      return { result }
    })
  }

  describe(state: number): string {
    const { current } = this.#states.get(state)
    const outcome = current.outcome === undefined ? '' : `, last ${current.outcome.marker.committed ? 'commit' : 'abort'}`
    return `${current.state} (epoch ${current.epoch}, number ${current.number}, partitions ${partitionsOf(current).join()}${outcome})`
  }

  #handle<Result>(state: number, decide: (producer: LiveProducer) => decisions.Step<Result>): Handled<Result> {
    const { changes, stored } = this.#states.get(state)
    const change = (producer: LiveProducer): decisions.Step<Result | TidemarkError> => {
      try {
        const step = decide(producer)
        if (step.next !== undefined) producer.apply({ id: ID, value: step.next })
        return step
      } catch (error) {
        if (TidemarkError.is(error)) return { result: error }
        throw error
      }
    }
    const { next, result } = change(producerAfter(changes))
    return { state: this.#numberOf([...changes, change], next ?? stored), result }
  }

  #loaded(stored: TransactionalProducer): number {
    const { key, value } = encodeRecord({ id: ID, value: stored })
    return this.#numberOf([(producer) => producer.apply(decodeRecord(key, value))], stored)
  }

  #numberOf(changes: readonly Change[], stored: TransactionalProducer): number {
    const producer = producerAfter(changes)
    const current = producer.current as TransactionalProducer
    const text = [current, stored, producer.openTransaction(0, 0)].map(textOf).join() + newestConnectionOf(producer)
    return this.#states.add(text, () => ({ changes, current, stored }))
  }
}

function producerAfter(changes: readonly Change[]): LiveProducer {
  const producer = new LiveProducer(ID)
  for (const change of changes) change(producer)
  return producer
}

/** The oldest connection from which the producer accepts an end request. */
function newestConnectionOf(producer: LiveProducer): number {
  for (let connection = 0; ; connection++) {
    try {
      producer.checkConnection(connection)
      return connection
    } catch (error) {
      if (!TidemarkError.is(error)) throw error
    }
  }
}

function textOf(producer: TransactionalProducer | undefined): string {
  if (producer === undefined) return ''
  const { producerId, epoch, state, number, previous, outcome } = producer
  const { marker, cause, next } = outcome ?? {}
  const epochs = [previous, marker, next].map((one) => `${one?.producerId}.${one?.epoch}`)
  return [
    producerId,
    epoch,
    state,
    number,
    partitionsOf(producer),
    epochs,
    cause,
    marker?.number,
    marker?.nextEpoch,
    marker?.committed,
  ].join(' ')
}

function partitionsOf({ participants }: TransactionalProducer): number[] {
  return Array.from(participants.values(), (participant) => (participant as PartitionParticipant).partition).sort((a, b) => a - b)
}

function participantOf(partition: number): Participant {
  return { kind: 'partition', topic: 'accounts', topicId: 'accounts-id', partition }
}
