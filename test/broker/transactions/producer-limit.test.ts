import { randomUUID } from 'node:crypto'
import { expect, it } from 'vitest'
import { initProducer } from '../../../broker/transactions/decisions.ts'
import { LiveProducer } from '../../../broker/transactions/live-producer.ts'
import { fromParticipantSets, PackedParticipants, participantsOf } from '../../../broker/transactions/participants.ts'
import { evictionFraction, supersededProducers } from '../../../broker/transactions/producer-limit.ts'
import type { TransactionalProducer } from '../../../broker/transactions/producer-records.ts'

const DAY_MS = 86_400_000

/** A producer whose only transaction ended on `day`. */
function producer(id: string, day: number, changes: Partial<TransactionalProducer> = {}): LiveProducer {
  const { next } = initProducer(undefined, { id, timeoutMs: 60_000 }, { nowMs: day * DAY_MS, spareProducerId: 1 })
  const live = new LiveProducer(id)
  live.apply({ id, value: { ...(next as TransactionalProducer), state: 'ended', number: 1, ...changes } })
  return live
}

const evictedOnDay6 = (...producers: LiveProducer[]): string[] => supersededProducers(producers, 6 * DAY_MS).map(({ id }) => id)

it('selects ids that are a day older than the newest of their series, oldest first', () => {
  const [old, recent] = [producer(`a-${randomUUID()}-0`, 2), producer(`a-${randomUUID()}-0`, 4)]
  const sink = [producer('sink-10', 4), producer('sink-9', 1), producer('sink-11', 4.01), producer('sink-12', 5)]
  expect(evictedOnDay6(old, recent, ...sink)).toEqual(['sink-9', old.id, 'sink-10'])
})

it.each<[string, LiveProducer]>([
  ['an open transaction', producer('job1-0-1', 0, { state: 'open' })],
  ['an outcome whose markers are not delivered', producer('job1-0-1', 0, { state: 'ending' })],
  ['a reused id', producer('job1-0-1', 0, { number: 2 })],
  ['an id within its transaction timeout', producer('job1-0-1', 0, { timeoutMs: 7 * DAY_MS })],
  ['a producer of the library', producer('job1-0-1', 0, { owner: 'User:app' })],
  ['the last id of a stopped job', producer('job2-0-1', 0)],
])('keeps %s', (_name, kept) => {
  expect(evictedOnDay6(kept, producer('job1-0-2', 6))).toEqual([])
})

it('keeps a recent outcome although a wrong clock has dated another id in the future', () => {
  expect(evictedOnDay6(producer('sink-1', 5.5), producer('sink-2', 100))).toEqual([])
})

it('packs the participants of a completed transaction without changing them', () => {
  const partitions = { group: '', topic: 'orders', topicId: 'id', partitions: [0, 7], delayedBatches: [], runs: [] }
  const all = fromParticipantSets([
    partitions,
    { ...partitions, partitions: [], delayedBatches: [0, 2 ** 40], runs: [] },
    { ...partitions, group: 'workers' },
    { group: 'readers', topic: '', topicId: '', partitions: [], delayedBatches: [], runs: [] },
  ])
  const packed = producer('app', 0, { participants: participantsOf(all.slice(1)) }).current?.participants
  expect(packed).toBeInstanceOf(PackedParticipants)
  expect(packed?.values()).toEqual(all.slice(1))
  expect([...participantsOf(all).keys()].map((key) => packed?.has(key))).toEqual([false, true, true, true, true, true, true])
})

it('evicts above 60% of the limit, down to 50%', () => {
  expect([60, 80, 100].map((count) => count * evictionFraction(count, 100))).toEqual([0, 30, 50])
})

it('expires an id after the configured time, but not within its transaction timeout', () => {
  expect([1, 2].map((days) => producer('app', 0, { timeoutMs: days * DAY_MS }).isExpired(DAY_MS, 3_600_000))).toEqual([true, false])
})
