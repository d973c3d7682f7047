/** Late settlement, plain expiry, the complete purge and job retention in the queue's state machine. */
import { expect, it } from 'vitest'
import { UNLIMITED_ATTEMPTS } from '../../../broker/queues/state/attempts.ts'
import { applyTimeouts } from '../../../broker/queues/state/decide-round.ts'
import { Draft } from '../../../broker/queues/state/draft.ts'
import { expireOldJobs, purge } from '../../../broker/queues/state/finish-jobs.ts'
import { NEW_JOB } from '../../../broker/queues/state/queue-state.ts'
import type { SettlementOutcome } from '../../../broker/queues/state/round.ts'
import { TimeQueue } from '../../../broker/queues/state/time-queue.ts'
import { streamOf } from '../../support/random.ts'
import { Played } from './played.ts'

const DONE = { kind: 'done' } as const
const EXTEND = { kind: 'extend', leaseMs: 30 } as const
const RETRY = { kind: 'retry', delayMs: 0, reason: 'no' } as const

function queueOf(count: number, rules: Partial<Played['rules']> = {}, keyOf?: (offset: number) => number): Played {
  return Object.assign(new Played(count, keyOf), { rules: { allowsLateSettlement: true, countsEveryExpiry: true, ...rules } })
}

function expireLeases(queue: Played): void {
  queue.nowMs += 30
  queue.write(applyTimeouts(queue.state, queue.nowMs, queue.rules))
  queue.reload()
}

const settles = (queue: Played, worker: string, outcome: SettlementOutcome, offset = 0): boolean =>
  queue.work(worker, 0, [{ offset, attempt: 0, outcome }]).errors[0] === undefined

it('without late settlement, the expiry of the only attempt dead-letters every job at once', () => {
  const queue = queueOf(2, { allowsLateSettlement: false })
  queue.wanted.attemptsMax = 1
  queue.work('a', 2)
  expireLeases(queue)
  expect(settles(queue, 'a', DONE)).toBe(false)
  expect(queue.bury()).toEqual([0, 1])
})

it('a late retry uses an attempt although the expiry was excused, and counts as one failure', () => {
  const queue = queueOf(1, { countsEveryExpiry: false })
  queue.wanted.attemptsMax = 1
  queue.work('a', 2)
  expireLeases(queue)
  expect(settles(queue, 'a', RETRY)).toBe(true)
  expect([queue.bury(), queue.totals.failed]).toEqual([[0], 1])
})

it('under a concurrency limit, a late extension is refused even if the leader has forgotten the limit', () => {
  const queue = queueOf(1)
  queue.work('a', 1, [], { concurrency: 1 })
  expireLeases(queue)
  expect([settles(queue, 'a', EXTEND), settles(queue, 'a', DONE)]).toEqual([false, true])
})

it('a complete purge keeps a job that was acknowledged late in an open transaction', () => {
  const queue = queueOf(3)
  queue.work('a', 1)
  expireLeases(queue)
  expect(settles(queue, 'a', { kind: 'done-in-transaction', transaction: { producerId: 1, epoch: 0 } })).toBe(true)
  queue.work('b', 1)
  queue.write(purge(queue.state, { from: 0, upTo: 3, includesLeased: true }, queue.nowMs).records)
  expect([queue.totals.purged, queue.state.counts.leased]).toEqual([2, 1])
})

it('job retention ignores a deposed leader', () => {
  const queue = queueOf(3)
  queue.work('a', 1, [], { leader: { epoch: 2 } })
  expect(expireOldJobs(queue.state, { offset: 3, leaderEpoch: 1, retentionMs: 1000 }, undefined, queue.nowMs)).toEqual([])
})

it('the delivery count stops below UNLIMITED_ATTEMPTS', () => {
  const queue = queueOf(1)
  queue.wanted.attemptsMax = UNLIMITED_ATTEMPTS
  const draft = new Draft(queue.state)
  draft.set(0, { ...NEW_JOB, attempts: UNLIMITED_ATTEMPTS - 2 })
  draft.advanceTo(1)
  queue.write(draft.records())
  for (const worker of ['a', 'b', 'c']) {
    expect(queue.work(worker, 1).leased).toMatchObject([{ attempt: UNLIMITED_ATTEMPTS - 1, isLast: false }])
    expireLeases(queue)
  }
})

it('one long lease does not retain the timeouts of all later leases', () => {
  const heap = new TimeQueue()
  for (let offset = 0; offset < 20_000; offset++) {
    heap.add(offset, offset)
    heap.first((one) => one % 5000 === 0)
  }
  const offsets: number[] = []
  heap.take(
    () => true,
    (offset) => (offsets.push(offset) > 0 ? 'forget' : 'keep'),
  )
  expect(offsets.slice(0, 4)).toEqual([0, 5000, 10_000, 15_000])
  expect(offsets.length).toBeLessThan(5000)
})

it.each([0, 2])('only the newest receipt settles, limits hold, and every job is counted once (perKey %i, or else by key)', (perKey) => {
  for (let seed = 0; seed < 10; seed++) {
    const chance = streamOf(seed, 'leases')
    const below = (count: number): number => Math.floor(chance() * count)
    const queue = queueOf(60, {}, (offset) => 1 + (offset % 4))
    Object.assign(queue, { scanCount: 60, policy: { ordering: perKey === 0 ? 'key' : 'none', perKey } })
    queue.limits.leasesMax = seed % 2 === 0 ? 3 : 100
    // Attempt -1 marks a job that no receipt can settle.
    const receipts = [{ worker: 'w', offset: 0, attempt: -1 }]
    for (let step = 0; step < 150; step++) {
      const receipt = receipts.at(-1 - below(Math.min(12, receipts.length))) as (typeof receipts)[number]
      const outcome = [DONE, EXTEND, EXTEND, RETRY, { ...RETRY, delayMs: 20 }][below(5)] as SettlementOutcome
      const isNewest = receipts.findLast(({ offset }) => offset === receipt.offset) === receipt && receipt.attempt > 0
      const isOpen = isNewest && queue.state.job(receipt.offset) !== undefined
      const { errors, leased } = queue.work(receipt.worker, below(4), [{ ...receipt, outcome }])
      if (!isOpen || outcome !== EXTEND) expect(errors[0] === undefined).toBe(isOpen)
      if (isOpen && outcome.kind === 'retry' && outcome.delayMs > 0) receipts.push({ ...receipt, attempt: -1 })
      receipts.push(...leased.map((lease) => ({ ...lease, worker: receipt.worker })))
      if (below(3) === 0) receipts.push(...queue.work(`w${step}`, 2).leased.map((lease) => ({ ...lease, worker: `w${step}` })))
      const { state } = queue
      for (const key of [1, 2, 3, 4]) {
        const running = state.offsetsOfKey(key).filter((offset) => state.job(offset)?.state === 'leased')
        expect(perKey > 0 ? running.slice(perKey) : running.filter((offset) => offset !== state.offsetsOfKey(key)[0])).toEqual([])
      }
      expect(state.counts.leased).toBeLessThanOrEqual(queue.limits.leasesMax)
      expect(leased.filter(({ attempt, isSuspect }) => attempt > 3 || isSuspect)).toEqual([])
      if (below(5) === 0) expireLeases(queue)
      if (step === 100) queue.write(expireOldJobs(queue.state, { offset: 30, leaderEpoch: 0, retentionMs: 1 }, 0, queue.nowMs))
      queue.bury()
    }
    queue.write(purge(queue.state, { from: 0, upTo: 60, includesLeased: true }, queue.nowMs).records)
    const { completed, deadLettered, expired, purged } = queue.totals
    expect([completed + deadLettered + expired + purged, queue.state.blockCount]).toEqual([60, 0])
  }
})
