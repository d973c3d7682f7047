/** For any worker behaviour and timing, each job is leased to at most one worker at a time, and a completed job stays completed. */
import { describe, expect, it } from 'vitest'
import { applyTimeouts } from '../../../broker/queues/state/decide-round.ts'
import type { SettlementOutcome } from '../../../broker/queues/state/round.ts'
import { fc } from '../../support/properties.ts'
import { Played } from './played.ts'

const done: SettlementOutcome = { kind: 'done' }

describe('a job', () => {
  it('is leased once, and never again after it is acknowledged', () => {
    const played = new Played(3)
    const { leased } = played.work('a', 2)
    expect(leased.map(({ offset }) => offset)).toEqual([0, 1])
    expect(played.work('b', 9).leased.map(({ offset }) => offset)).toEqual([2])
    expect(
      played.work(
        'a',
        9,
        leased.map(({ offset, attempt }) => ({ offset, attempt, outcome: done })),
      ).leased,
    ).toEqual([])
    played.nowMs += 1000
    expect(played.work('a', 9).leased).toEqual([
      { offset: 2, attempt: 2, untilMs: played.nowMs + 30, isSuspect: false, isLast: false, uncountedAttempts: 1 },
    ])
  })

  it('that is released does not use an attempt', () => {
    const played = new Played(1)
    played.work('a', 1)
    const { leased } = played.work('a', 1, [{ offset: 0, attempt: 1, outcome: { kind: 'return' } }])
    expect(leased).toMatchObject([{ offset: 0, attempt: 1 }])
  })

  it('that exhausts its attempts is dead, with the last failure reason, until it is dead-lettered', () => {
    const played = new Played(1)
    for (const attempt of [1, 2, 3]) {
      expect(played.work('a', 1).leased).toMatchObject([{ offset: 0, attempt }])
      played.work('a', 0, [{ offset: 0, attempt, outcome: { kind: 'retry', delayMs: 0, reason: `no ${attempt}` } }])
    }
    expect(played.state.job(0)).toMatchObject({ state: 'dead', reason: 'no 3' })
    played.bury()
    expect(played.state.progress).toMatchObject({ startOffset: 1, nextOffset: 1 })
    expect(played.state.counts).toEqual({ ready: 0, delayed: 0, leased: 0, dead: 0 })
  })

  it('is not delivered before it is due', () => {
    const played = new Played(1)
    played.work('a', 1)
    played.work('a', 0, [{ offset: 0, attempt: 1, outcome: { kind: 'retry', delayMs: 500, reason: '' } }])
    expect(played.state.counts).toMatchObject({ delayed: 1 })
    expect(played.work('a', 1).leased).toEqual([])
    expect(played.state.nextTimeMs).toBe(1500)
    played.nowMs = 1500
    played.write(applyTimeouts(played.state, played.nowMs))
    expect(played.work('a', 1).leased).toMatchObject([{ offset: 0, attempt: 2 }])
  })

  it('stays leased for the duration that its worker last requested', () => {
    const played = new Played(1)
    expect(played.work('a', 1).leased).toHaveLength(1)
    played.nowMs += 20
    played.work('a', 0, [{ offset: 0, attempt: 1, outcome: { kind: 'extend', leaseMs: 100 } }])
    played.nowMs += 99
    expect(played.work('b', 1).leased).toEqual([])
    played.nowMs += 1
    expect(played.work('b', 1).leased).toMatchObject([{ offset: 0, attempt: 2 }])
  })

  it('skips its backoff when the cause of its failure is reported as fixed', () => {
    const played = new Played(2)
    played.work('a', 2)
    played.work('a', 0, [{ offset: 1, attempt: 1, outcome: { kind: 'retry', delayMs: 1e6, reason: 'closed' } }])
    const wanted = { max: 0, leaseMs: 30, attemptsMax: 3 }
    played.work('a', 0, [], { calls: [{ worker: 'b', settlements: [], wanted, retryNow: true }] })
    // Only job 1 is redelivered, because job 0 is still leased to worker a.
    expect(played.work('c', 2).leased).toMatchObject([{ offset: 1, attempt: 2 }])
  })

  it('expires when the log no longer has it, unless its worker still finishes it', () => {
    const played = new Played(10)
    played.work('a', 5)
    played.work('a', 0, [{ offset: 3, attempt: 1, outcome: { kind: 'retry', delayMs: 1e6, reason: 'r' } }])
    played.logStartOffset = 7
    expect(played.work('b', 1).leased).toMatchObject([{ offset: 7 }])
    expect(played.totals).toMatchObject({ expired: 3, lastExpiredMs: played.nowMs })
    expect(played.work('a', 0, [{ offset: 0, attempt: 1, outcome: done }]).errors).toEqual([undefined])
    played.nowMs += 1000
    expect(played.work('b', 1).leased).toMatchObject([{ offset: 7, attempt: 2 }])
    expect(played.totals).toMatchObject({ completed: 1, expired: 6 })
    expect(played.state.progress).toMatchObject({ startOffset: 7 })
  })

  it.each<SettlementOutcome>([
    { kind: 'reject', reason: '' },
    { kind: 'retry', delayMs: 0, reason: ' ' },
  ])('always has a reason when it is dead: $kind', (outcome) => {
    const played = new Played(1)
    played.wanted.attemptsMax = 1
    played.work('a', 1)
    played.work('a', 0, [{ offset: 0, attempt: 1, outcome }])
    expect(played.state.job(0)).toMatchObject({ state: 'dead', reason: expect.stringContaining('without a reason') })
  })
})

describe('a request that is retried after a lost response', () => {
  it("gets the same response, and does not affect the worker's existing leases", () => {
    const played = new Played(10)
    const before = played.work('a', 2, [], { round: 1 })
    const settlements = [
      { offset: 0, attempt: 1, outcome: done },
      { offset: 7, attempt: 1, outcome: done },
    ]
    const first = played.work('a', 3, settlements, { round: 2 })
    expect(first.leased.map(({ offset }) => offset)).toEqual([2, 3, 4])
    const { counts } = played.state
    played.reload()
    const again = played.work('a', 3, settlements, { round: 2 })
    expect(again.leased).toEqual(first.leased)
    expect(again.errors).toMatchObject([undefined, { code: 'INVALID_RECORD_STATE' }])
    expect(played.state.counts).toEqual(counts)
    expect(played.work('a', 3, [], { round: 3 }).leased.map(({ offset }) => offset)).toEqual([5, 6, 7])
    expect(before.leased.map(({ offset }) => offset)).toEqual([0, 1])
  })

  it('gets the same response after a release that was sent outside a round', () => {
    const played = new Played(10)
    played.work('a', 2, [], { round: 1 })
    const settlements = [{ offset: 0, attempt: 1, outcome: done }]
    const first = played.work('a', 1, settlements, { round: 2 })
    played.work('a', 0, [{ offset: 1, attempt: 1, outcome: { kind: 'return' } }])
    played.reload()
    expect(played.work('a', 1, settlements, { round: 2 })).toMatchObject({ errors: [undefined], leased: first.leased })
  })

  it('gets no job whose lease has expired since', () => {
    const played = new Played(2)
    played.work('a', 2, [], { round: 1 })
    played.nowMs += 1000
    played.write(applyTimeouts(played.state, played.nowMs))
    expect(played.work('a', 2, [], { round: 1 }).leased).toEqual([])
    expect(played.work('b', 2, [], { round: 2 }).leased).toHaveLength(2)
    expect(played.work('a', 2, [], { round: 1 }).leased).toEqual([])
  })
})

describe('an unclean election', () => {
  const heard = (epoch: number, upTo?: number) => ({
    leader: { epoch, inherited: upTo === undefined ? undefined : { epoch: epoch - 1, upTo } },
  })

  /** Creates a queue whose leader in epoch 1 had ten records. Worker a has leased all of them and acknowledged the first two. */
  function lostFrom(): Played {
    const played = new Played(10)
    played.work('a', 10, [], heard(1))
    played.work(
      'a',
      0,
      [0, 1].map((offset) => ({ offset, attempt: 1, outcome: done })),
      heard(1),
    )
    return played
  }

  it('discards the state of lost records, and delivers the records that replace them', () => {
    const played = lostFrom()
    const reject: SettlementOutcome = { kind: 'reject', reason: 'r' }
    played.work(
      'a',
      0,
      [2, 8].map((offset) => ({ offset, attempt: 1, outcome: reject })),
      heard(1),
    )
    expect(played.work('b', 9, [], heard(2, 5)).leased).toEqual([])
    expect(played.state.progress).toMatchObject({ startOffset: 2, nextOffset: 5, leaderEpoch: 2 })
    // Record 2 still exists and must be dead-lettered. Record 8 was lost.
    expect([...played.state.dead]).toEqual([2])
    played.count = 7
    expect(played.work('b', 9, [], heard(2)).leased.map(({ offset }) => offset)).toEqual([5, 6])
  })

  it('does not let a worker settle a record that replaced the one it leased', () => {
    const played = lostFrom()
    played.work('a', 0, [], heard(2, 5))
    const { leased } = played.work('a', 9, [], heard(2))
    expect(leased.slice(0, 1)).toMatchObject([{ offset: 5, attempt: 2 }])
    expect(played.work('a', 0, [{ offset: 5, attempt: 1, outcome: done }], heard(2)).errors).toMatchObject([
      { code: 'INVALID_RECORD_STATE' },
    ])
    expect(played.state.job(5)).toMatchObject({ state: 'leased', attempts: 2 })
  })

  it('rejects settlements of lost records, and does not wait for them', () => {
    const played = lostFrom()
    played.count = 5
    played.work('a', 0, [], heard(2, 5))
    expect(played.work('a', 0, [{ offset: 9, attempt: 1, outcome: { kind: 'extend', leaseMs: 40 } }], heard(2)).errors).toMatchObject([
      { code: 'INVALID_RECORD_STATE' },
    ])
    played.nowMs += 1000
    played.write(applyTimeouts(played.state, played.nowMs))
    expect(played.state.counts).toEqual({ ready: 3, delayed: 0, leased: 0, dead: 0 })
  })
})

describe('the leader of a partition', () => {
  it('gets no jobs until it has reported which records of the previous leader it has', () => {
    const played = new Played(10)
    played.work('a', 5, [], { leader: { epoch: 1 } })
    expect(played.work('b', 5, [], { leader: { epoch: 3 } }).leased).toEqual([])
    expect(played.work('b', 5, [], { leader: { epoch: 3, inherited: { epoch: 2, upTo: 0 } } }).leased).toEqual([])
    expect(played.state.progress).toMatchObject({ nextOffset: 5, leaderEpoch: 1 })
    expect(played.work('b', 5, [], { leader: { epoch: 3, inherited: { epoch: 1, upTo: 8 } } }).leased).toHaveLength(5)
    expect(played.state.progress).toMatchObject({ nextOffset: 10, leaderEpoch: 3 })
  })

  it('that was deposed unnoticed changes nothing', () => {
    const played = new Played(10)
    played.work('a', 5, [], { leader: { epoch: 2 } })
    const before = played.state.progress
    expect(() => played.work('b', 5, [], { leader: { epoch: 1, inherited: { epoch: 2, upTo: 1 } } })).toThrow(
      expect.objectContaining({ code: 'FENCED_LEADER_EPOCH' }),
    )
    expect(played.state.progress).toEqual(before)
  })

  it('of an earlier version sends no epoch, and rolls nothing back', () => {
    const played = new Played(10)
    played.work('a', 5, [], { leader: { epoch: 1 } })
    expect(played.work('b', 5).leased).toHaveLength(5)
    expect(played.work('b', 5, [], { leader: { epoch: 2, inherited: { epoch: 1, upTo: 5 } } }).leased).toEqual([])
    expect(played.state.progress).toMatchObject({ startOffset: 0, nextOffset: 10, leaderEpoch: undefined })
  })
})

const outcome: fc.Arbitrary<SettlementOutcome> = fc.oneof(
  { weight: 6, arbitrary: fc.constant(done) },
  { weight: 2, arbitrary: fc.record({ kind: fc.constant('retry' as const), delayMs: fc.constantFrom(0, 20), reason: fc.constant('r') }) },
  fc.record({ kind: fc.constant('reject' as const), reason: fc.constant('r') }),
  fc.constant<SettlementOutcome>({ kind: 'return' }),
  fc.record({ kind: fc.constant('extend' as const), leaseMs: fc.constant(40) }),
)
const step = fc.record({
  worker: fc.constantFrom('a', 'b', 'c'),
  max: fc.integer({ min: 0, max: 4 }),
  settled: fc.array(outcome, { maxLength: 4 }),
  passedMs: fc.constantFrom(0, 0, 5, 50),
  isReloaded: fc.nat(9).map((n) => n === 0),
  isSetAside: fc.nat(4).map((n) => n === 0),
})

describe('jobs', () => {
  it.each([
    ['without order', () => 0],
    ['in the order of their keys', (offset: number) => 1 + (offset % 3)],
  ])('%s are leased to one worker at a time, completed once, and all completed in the end', async (_, keyOf) => {
    await fc.assert(
      fc.property(fc.array(step, { maxLength: 60 }), (steps) => {
        const played = new Played(150, keyOf)
        const held = new Map<number, { worker: string; attempt: number; untilMs: number }>()
        const finished = new Set<number>()
        const take = (worker: string, max: number, settled: readonly SettlementOutcome[]): void => {
          const own = [...held].filter(([, holder]) => holder.worker === worker).slice(0, settled.length)
          const settlements = own.map(([offset, { attempt }], at) => ({ offset, attempt, outcome: settled[at] as SettlementOutcome }))
          const { errors, leased } = played.work(worker, max, settlements)
          for (const [at, { offset, outcome: what }] of settlements.entries()) {
            const holder = held.get(offset) as { untilMs: number }
            if (errors[at] !== undefined) expect(holder.untilMs, 'only a lease that ran out is lost').toBeLessThanOrEqual(played.nowMs)
            else if (what.kind === 'extend') holder.untilMs = played.nowMs + what.leaseMs
            if (errors[at] === undefined && what.kind === 'done') finished.add(offset)
            if (errors[at] !== undefined || what.kind !== 'extend') held.delete(offset)
          }
          for (const { offset, attempt, untilMs } of leased) {
            expect(finished.has(offset), `${offset} is done`).toBe(false)
            const holder = held.get(offset)
            if (holder !== undefined) expect(holder.untilMs, `${offset} is with ${holder.worker}`).toBeLessThanOrEqual(played.nowMs)
            const key = keyOf(offset)
            if (key !== 0)
              for (const [other, { untilMs: otherUntilMs }] of held)
                if (keyOf(other) === key && other !== offset)
                  expect(otherUntilMs, `${other} comes before ${offset}`).toBeLessThanOrEqual(played.nowMs)
            held.set(offset, { worker, attempt, untilMs })
          }
        }
        for (const { worker, max, settled, passedMs, isReloaded, isSetAside } of steps) {
          played.nowMs += passedMs
          if (isReloaded) played.reload()
          if (isSetAside) played.bury()
          take(worker, max, settled)
        }
        for (let round = 0; round < 5000 && (played.state.progress?.startOffset ?? 0) < 150; round++) {
          played.nowMs += 50
          played.bury()
          take(
            'a',
            10,
            Array.from({ length: 10 }, () => done),
          )
        }
        expect(played.state.progress).toMatchObject({ startOffset: 150, nextOffset: 150 })
        expect([...played.log.values()].filter(({ kind, value }) => kind === 'block' && value !== null)).toEqual([])
      }),
      { numRuns: 60 },
    )
  })
})
