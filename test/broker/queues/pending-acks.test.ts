/** The states of a job that is acknowledged in a transaction. */
import { expect, it } from 'vitest'
import { decideRound } from '../../../broker/queues/state/decide-round.ts'
import { expireJobs, purge } from '../../../broker/queues/state/finish-jobs.ts'
import { endAcks } from '../../../broker/queues/state/pending-acks.ts'
import type { Settlement, SettlementOutcome } from '../../../broker/queues/state/round.ts'
import { markerEffect } from '../../../broker/transactions/markers.ts'
import { Played } from './played.ts'

const settlement = (offset: number, outcome: SettlementOutcome): Settlement => ({ offset, attempt: 1, outcome })
const ack = (offset: number, epoch = 0, producerId = 7): Settlement =>
  settlement(offset, { kind: 'done-in-transaction', transaction: { producerId, epoch } })

function codesOf(queue: Played, settlements: readonly Settlement[], worker = 'a'): unknown[] {
  return queue.work(worker, 0, settlements).errors.map((error) => error?.code)
}

/** Applies a marker of producer 7. Returns whether one decision was enough. */
function end(queue: Played, epoch: number, committed: boolean): boolean {
  const marker = { producerId: 7, epoch, nextEpoch: epoch + 1, number: 1, committed }
  const { records, isComplete } = endAcks(
    queue.state,
    (acks) => (acks.producerId === 7 ? markerEffect(acks, marker) : 'ignore'),
    queue.nowMs,
  )
  queue.write(records)
  return isComplete
}

/** A queue in which worker `a` holds job 0 and has acknowledged it in epoch 0. */
function withPendingAck(count = 1, keyOf?: (offset: number) => number): Played {
  const queue = new Played(count, keyOf)
  queue.scanCount = count
  queue.work('a', 1)
  expect(codesOf(queue, [ack(0)])).toEqual([undefined])
  return queue
}

it('stays leased past its lease time and a failover, blocks its key, and is completed once by the commit', () => {
  const queue = withPendingAck(2, () => 1)
  queue.nowMs += 1000
  expect(queue.work('b', 5).leased).toEqual([])
  queue.reload()
  queue.state.restartLeases(queue.nowMs)
  queue.nowMs += 1000
  expect(queue.work('b', 5).leased).toEqual([])
  expect(queue.state.nextTimeMs).toBeUndefined()
  end(queue, 0, true)
  end(queue, 0, true)
  expect(queue.totals).toMatchObject({ completed: 1, failed: 0 })
  expect(queue.state.pendingAcks).toBeUndefined()
  expect(codesOf(queue, [ack(0)])).toEqual(['INVALID_RECORD_STATE'])
  expect(queue.work('b', 5).leased).toMatchObject([{ offset: 1 }])
})

it('accepts only an extension and the same acknowledgement while it is pending', () => {
  const queue = withPendingAck()
  const outcomes: SettlementOutcome[] = [
    { kind: 'done' },
    { kind: 'return' },
    { kind: 'reject', reason: '' },
    { kind: 'retry', delayMs: 0, reason: '' },
  ]
  const others = [...outcomes.map((outcome) => settlement(0, outcome)), ack(0, 1), ack(0, 0, 8)]
  expect(codesOf(queue, others)).toEqual(others.map(() => 'CONCURRENT_TRANSACTIONS'))
  expect(codesOf(queue, [ack(0), settlement(0, { kind: 'extend', leaseMs: 500 })])).toEqual([undefined, undefined])
  expect(codesOf(queue, [ack(0)], 'b')).toEqual(['INVALID_RECORD_STATE'])
  end(queue, 0, false)
  expect(queue.state.nextTimeMs).toBe(queue.nowMs + 500)
})

it('reports a blocked settlement as blocked again when its round is retried', () => {
  const queue = withPendingAck(2)
  queue.work('a', 1, [ack(0, 1)], { round: 5 })
  end(queue, 0, false)
  expect(queue.work('a', 1, [ack(0, 1)], { round: 5 })).toMatchObject({
    errors: [{ code: 'CONCURRENT_TRANSACTIONS' }],
    leased: [{ offset: 1 }],
  })
})

it('keeps the lease after an abort, and ignores the repeated marker in the next transaction', () => {
  const queue = withPendingAck()
  end(queue, 0, false)
  expect(queue.work('b', 1).leased).toEqual([])
  expect(codesOf(queue, [ack(0, 1)])).toEqual([undefined])
  end(queue, 0, false)
  end(queue, 1, true)
  expect(queue.totals).toMatchObject({ completed: 1, failed: 0 })
})

it('is redelivered after an abort if its lease time has passed, and cannot be acknowledged under the old lease', () => {
  const queue = withPendingAck()
  queue.nowMs += 1000
  end(queue, 0, false)
  expect(queue.work('a', 1).leased).toMatchObject([{ offset: 0, attempt: 2 }])
  expect(codesOf(queue, [ack(0, 1)])).toEqual(['INVALID_RECORD_STATE'])
})

it("is not completed by the commit of the producer's next transaction", () => {
  const queue = withPendingAck()
  end(queue, 1, true)
  expect(queue.state.job(0)).toMatchObject({ state: 'leased', worker: 'a' })
  expect(queue.state.pendingAcks).toBeUndefined()
})

it('survives a purge and retention', () => {
  const queue = withPendingAck(3)
  queue.write(purge(queue.state, { from: 0, upTo: 3 }, queue.nowMs).records)
  queue.write(expireJobs(queue.state, 3, undefined, queue.nowMs))
  end(queue, 0, true)
  expect(queue.totals).toMatchObject({ completed: 1, purged: 2, expired: 0 })
})

it('does not complete a new record that has replaced its lost record', () => {
  const queue = new Played(1)
  queue.work('a', 1, [], { leader: { epoch: 1 } })
  queue.work('a', 0, [ack(0)], { leader: { epoch: 1 } })
  queue.work('b', 0, [], { leader: { epoch: 2, inherited: { epoch: 1, upTo: 0 } } })
  expect(queue.work('b', 1, [], { leader: { epoch: 2 } }).leased).toMatchObject([{ offset: 0, attempt: 2 }])
  end(queue, 0, true)
  expect(queue.state.job(0)).toMatchObject({ state: 'leased', worker: 'b' })
})

it('applies the outcome for many jobs in several decisions', () => {
  const queue = new Played(1500)
  queue.limits.leasesMax = 1500
  const acks = queue.work('a', 1500).leased.map(({ offset }) => ack(offset))
  queue.work('a', 0, acks)
  expect([end(queue, 0, true), end(queue, 0, true)]).toEqual([false, true])
  expect(queue.totals.completed).toBe(1500)
})

it('writes a record before it reports a lease as lost, so that a deposed coordinator cannot respond', () => {
  const queue = withPendingAck()
  const calls = [{ worker: 'b', settlements: [ack(0)], wanted: { ...queue.wanted, max: 0 } }]
  const request = { calls, scanned: { from: 1, upTo: 1, jobs: [] }, logStartOffset: 0 }
  const { records } = decideRound(queue.state, request, { nowMs: queue.nowMs, rules: queue.rules, ...queue.limits })
  expect(records).toMatchObject([{ kind: 'progress', value: queue.state.progress }])
})
