import { describe, expect, it } from 'vitest'
import { cancelJob } from '../../../broker/queues/status/job-status.ts'
import { Played } from './played.ts'

const LEASE = { id: 7, offset: 1, worker: 'a', leaseMs: 30, attemptsMax: 3, isVoid: false }
const USED = { report: { id: LEASE.id, isUnused: false, token: '', offsets: [] } }
const leader = { epoch: 1 }

const done = (offset: number) => [{ offset, attempt: 1, outcome: { kind: 'done' } }] as const

/** Returns a queue whose only job was acknowledged in a round that requested `LEASE`, and that has since got a second record. */
function requested(prepare?: (queue: Played) => unknown, wanted = LEASE): Played {
  const queue = new Played(1)
  queue.work('a', 1, [], { leader })
  prepare?.(queue)
  queue.work('a', 0, done(0), { leader, advance: { wanted } })
  queue.count = 2
  return queue
}

describe('an advance lease', () => {
  it('defers rounds until it is reported, and then accepts the settlement of its job', () => {
    const queue = requested()
    expect(queue.work('b', 1, [], { leader, advance: { report: { id: 6, isUnused: true, offsets: [] } } })).toBeUndefined()
    expect(queue.work('a', 0, done(1), { leader: { epoch: 2 }, advance: USED })).toBeUndefined()
    expect(queue.work('a', 0, done(1), { leader, advance: USED }).errors).toEqual([undefined])
    expect(queue.totals.completed).toBe(2)
  })

  it('is not granted again by a delayed copy of its round', () => {
    const queue = requested()
    queue.work('a', 0, [], { leader, advance: { report: { id: LEASE.id, isUnused: true, offsets: [] } } })
    queue.work('a', 0, done(0), { leader, advance: { wanted: LEASE } })
    expect(queue.work('b', 1, [], { leader, advance: {} }).leased).toMatchObject([{ offset: 1, attempt: 1 }])
  })

  it('is not granted on a cancelled job', () => {
    const context = { nowMs: 0, logStartOffset: 0, keys: new Map<number, number>(), unfinishedMax: 10 }
    expect(requested((queue) => queue.write(cancelJob(queue.state, 1, context))).state.progress?.advanceLease).toBeUndefined()
  })

  it.each([
    { worker: 'a', attempt: 2 },
    { worker: 'b', attempt: 1 },
  ])('on a lost record cannot settle the new record that worker $worker has', ({ worker, attempt }) => {
    const queue = requested()
    const round = { leader: { epoch: 2, inherited: { epoch: 1, upTo: 1 } }, advance: USED }
    expect(queue.work(worker, 1, [], round).leased).toMatchObject([{ offset: 1, attempt }])
    expect(queue.work('a', 0, done(1), round).errors).toMatchObject([{ code: 'INVALID_RECORD_STATE' }])
  })

  it('uses no attempt of the next record if it is void', () => {
    const queue = requested()
    queue.wanted.attemptsMax = 2
    const round = { leader: { epoch: 2, inherited: { epoch: 1, upTo: 1 } }, advance: USED }
    expect(queue.work('a', 1, [], round).leased).toMatchObject([{ attempt: 2, isLast: false }])
  })

  it('does not isolate its job if it expires after a coordinator failover', () => {
    const queue = requested(undefined, { ...LEASE, attemptsMax: 1 })
    queue.reload()
    queue.state.restartLeases(queue.nowMs)
    queue.work('b', 0, [], { leader, advance: USED })
    queue.nowMs += LEASE.leaseMs
    expect(queue.work('b', 1, [], { leader }).leased).toMatchObject([{ attempt: 2, isSuspect: false }])
  })

  it('does not block a leader of an earlier version', () => {
    expect(requested().work('b', 1, [], { leader }).leased).toMatchObject([{ offset: 1 }])
  })
})

describe('an advance lease on several offsets', () => {
  const RANGE = { ...LEASE, endOffset: 5 }
  const reportOf = (offsets: number[], isExact?: true) => ({ report: { id: LEASE.id, isUnused: false, offsets, isExact } })

  it('leases the reported jobs, and leaves the others to any worker', () => {
    const queue = requested(undefined, RANGE)
    queue.count = 4
    expect(queue.work('a', 0, done(2), { leader, advance: reportOf([1, 2], true) }).errors).toEqual([undefined])
    expect(queue.work('b', 3, [], { leader }).leased).toMatchObject([{ offset: 3, attempt: 1 }])
    expect(queue.state.job(1)).toMatchObject({ state: 'leased', worker: 'a' })
  })

  it('is void for the records that a new leader has not inherited', () => {
    const queue = requested(undefined, RANGE)
    queue.count = 4
    const round = { leader: { epoch: 2, inherited: { epoch: 1, upTo: 2 } }, advance: reportOf([1, 2, 3]) }
    queue.work('a', 0, [], round)
    expect(queue.work('a', 1, [], round).leased).toMatchObject([{ offset: 2, attempt: 2 }])
    expect(queue.work('a', 0, [...done(1), ...done(2), ...done(3)], round).errors.map((error) => error?.code)).toEqual([
      undefined,
      'INVALID_RECORD_STATE',
      'INVALID_RECORD_STATE',
    ])
  })

  it('is not granted if one of its jobs is cancelled', () => {
    const context = { nowMs: 0, logStartOffset: 0, keys: new Map<number, number>(), unfinishedMax: 10 }
    expect(requested((queue) => queue.write(cancelJob(queue.state, 3, context)), RANGE).state.progress?.advanceLease).toBeUndefined()
  })
})
