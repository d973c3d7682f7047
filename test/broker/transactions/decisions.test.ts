import { describe, expect, it } from 'vitest'
import * as decisions from '../../../broker/transactions/decisions.ts'
import { markerEffect, markerToAppend, type ProducerEpoch } from '../../../broker/transactions/markers.ts'
import type { Participant } from '../../../broker/transactions/participants.ts'
import { decodeRecord, encodeRecord, type TransactionalProducer } from '../../../broker/transactions/producer-records.ts'
import { isLaterTransaction, nextTransactionNumber } from '../../../protocol/records/control-batch.ts'
import { PARTICIPANTS_MAX, TRANSACTION_EPOCH_MAX } from '../../../protocol/transactions/limits.ts'

const partition = (number: number): Participant => ({ kind: 'partition', topic: 'orders', topicId: 'id', partition: number })
const failsWith = (code: string): unknown => expect.objectContaining({ code })

/** One Kafka producer at its coordinator. Every state passes through the stored encoding. */
class Coordinator {
  current: TransactionalProducer | undefined
  #nextId = 100

  init(expected?: ProducerEpoch): ProducerEpoch | undefined {
    return this.store(decisions.initProducer(this.current, { id: 'app', timeoutMs: 60_000, expected }, this.#context()))
  }

  add(client: ProducerEpoch, participants = [partition(0)], add = true): number {
    return this.store(decisions.registerParticipants(this.current, { id: 'app', ...client, participants, add }, 1))
  }

  end(client: ProducerEpoch, commit: boolean, bumpsEpoch = false): ProducerEpoch {
    const request = { id: 'app', ...client, commit, bumpsEpoch }
    return this.store(decisions.endTransaction(this.current, request, this.#context())) as ProducerEpoch
  }

  timeOut(): void {
    this.store({ next: decisions.abortTransaction(this.current as TransactionalProducer, 'timeout', 1), result: undefined })
  }

  complete(): void {
    this.current = { ...(this.current as TransactionalProducer), state: 'ended' }
  }

  resolve(client: ProducerEpoch, participant = partition(0)) {
    return decisions.resolveInquiry(this.current, { ...client, participant, ageMs: 0, abandoned: false })
  }

  store<Result>({ next, result }: decisions.Step<Result>): Result {
    if (next === undefined) return result
    const { key, value } = encodeRecord({ id: 'app', value: next })
    this.current = decodeRecord(key, value).value ?? undefined
    expect(this.current).toEqual(next)
    return result
  }

  #context(): decisions.DecisionContext {
    return { nowMs: 1, spareProducerId: this.#nextId++ }
  }
}

function started(epoch = 0): { coordinator: Coordinator; client: ProducerEpoch } {
  const coordinator = new Coordinator()
  const client = { ...(coordinator.init() as ProducerEpoch), epoch }
  coordinator.current = { ...(coordinator.current as TransactionalProducer), epoch }
  coordinator.add(client)
  return { coordinator, client }
}

describe('initialization', () => {
  it('aborts the open transaction of the previous client, and fences that client', () => {
    const { coordinator, client } = started()
    expect(coordinator.init()).toBeUndefined()
    expect(coordinator.current?.outcome?.marker).toMatchObject({ epoch: 0, nextEpoch: 1, committed: false })
    expect(() => coordinator.init()).toThrow(failsWith('CONCURRENT_TRANSACTIONS'))
    coordinator.complete()
    expect(coordinator.init()).toEqual({ producerId: client.producerId, epoch: 2 })
    for (const late of [
      () => coordinator.end(client, true),
      () => coordinator.end(client, false, true),
      () => coordinator.add(client),
      () => coordinator.init(client),
    ])
      expect(late).toThrow(failsWith('PRODUCER_FENCED'))
  })

  it('gives a retry the same epoch', () => {
    const coordinator = new Coordinator()
    const first = coordinator.init()
    expect([coordinator.init(first), coordinator.init(first)]).toMatchObject([{ epoch: 1 }, { epoch: 1 }])
  })

  it('uses one epoch however often it is retried while the abort is incomplete', () => {
    const { coordinator } = started()
    coordinator.init()
    for (let count = 0; count < 5; count++) expect(() => coordinator.init()).toThrow(failsWith('CONCURRENT_TRANSACTIONS'))
    expect(coordinator.current?.epoch).toBe(1)
  })
})

describe('ending a transaction', () => {
  it('repeats the outcome for a retry, and never changes it', () => {
    const { coordinator, client } = started()
    coordinator.end(client, true)
    expect(coordinator.end(client, true)).toEqual(client)
    expect(() => coordinator.end(client, false)).toThrow(failsWith('INVALID_TXN_STATE'))
  })

  it('starts the next transaction only when the markers of the last are committed', () => {
    const { coordinator, client } = started()
    coordinator.end(client, true)
    expect(() => coordinator.add(client)).toThrow(failsWith('CONCURRENT_TRANSACTIONS'))
    coordinator.complete()
    expect(() => coordinator.add(client, [partition(0)], false)).toThrow(failsWith('INVALID_TXN_STATE'))
    expect(coordinator.add(client)).toBe(2)
  })

  it('reports a commit after a timeout as fenced, and lets a V2 client abort and continue', () => {
    const { coordinator, client } = started()
    coordinator.timeOut()
    expect(() => coordinator.end(client, true, true)).toThrow('was fenced: the transaction was aborted after its timeout of 1m')
    expect(coordinator.end(client, false, true)).toEqual({ ...client, epoch: 1 })
  })

  it('confirms the last commit after another client has taken over, without revealing the new epoch', () => {
    const { coordinator, client } = started()
    const next = coordinator.end(client, true, true)
    coordinator.complete()
    coordinator.init()
    expect(coordinator.end(client, true, true)).toEqual(next)
    expect(() => coordinator.add(next)).toThrow(failsWith('PRODUCER_FENCED'))
  })

  it('limits the number of participants', () => {
    const { coordinator, client } = started()
    coordinator.add(
      client,
      Array.from({ length: PARTICIPANTS_MAX }, (_, at) => partition(at)),
    )
    expect(() => coordinator.add(client, [{ kind: 'group', group: 'g' }])).toThrow(failsWith('LIMIT_EXCEEDED'))
  })
})

describe('the last epoch', () => {
  it('is followed by a new producer id, and its outcome stays known', () => {
    const { coordinator, client } = started(TRANSACTION_EPOCH_MAX)
    const next = coordinator.end(client, true, true)
    expect(next.epoch).toBe(0)
    expect(next.producerId).not.toBe(client.producerId)
    expect(coordinator.end(client, true, true)).toEqual(next)
    expect(coordinator.resolve(client).marker).toMatchObject({ ...client, nextEpoch: 32_767, committed: true })
  })

  it('leaves an unusable epoch after a timeout, until the producer is initialized again', () => {
    const { coordinator, client } = started(TRANSACTION_EPOCH_MAX)
    coordinator.timeOut()
    coordinator.complete()
    expect(() => coordinator.add({ ...client, epoch: 32_767 })).toThrow(failsWith('PRODUCER_FENCED'))
    expect(coordinator.init(client)).toMatchObject({ epoch: 0 })
  })
})

it('answers an inquiry with the outcome only for a participant of the transaction', () => {
  const { coordinator, client } = started()
  expect([coordinator.resolve(client).pending, coordinator.resolve(client, partition(1)).pending]).toEqual([true, false])
  coordinator.end(client, true, true)
  expect(coordinator.resolve(client).marker?.committed).toBe(true)
  expect(coordinator.resolve(client, partition(1))).toEqual({ pending: false, marker: undefined, fenced: true })
})

describe('markers', () => {
  const marker = { producerId: 1, epoch: 3, nextEpoch: 3, number: 7, committed: true }
  const open = { producerId: 1, epoch: 3, firstOffset: 0, startedMs: 0 }
  const last = (epoch: number, number: number) => ({ producerId: 1, epoch, number, markerOffset: 0, appendedMs: 0 })

  it('never ends a later transaction, and aborts an earlier one', () => {
    const pending = [{ epoch: 4 }, { epoch: 3, number: 8 }, { epoch: 3 }, { epoch: 3, number: 7 }, { epoch: 3, number: 6 }, { epoch: 2 }]
    expect(pending.map((one) => markerEffect(one, marker))).toEqual(['ignore', 'ignore', 'commit', 'commit', 'abort', 'abort'])
  })

  it('is appended once', () => {
    expect(markerToAppend(open, last(3, 6), marker)).toEqual({ producerId: 1, epoch: 3, number: 7, committed: true })
    for (const known of [last(3, 7), last(3, 8), last(4, 0)]) expect(markerToAppend(open, known, marker)).toBeUndefined()
  })

  it('orders transaction numbers across the wrap', () => {
    const highest = 2 ** 31 - 1
    expect(nextTransactionNumber(highest)).toBe(0)
    expect([isLaterTransaction(0, highest), isLaterTransaction(highest, 0), isLaterTransaction(highest, -1)]).toEqual([true, false, true])
  })
})
