/** Filters, `ordering: 'latest'` and limits in the state machine of a queue. */
import { describe, expect, it } from 'vitest'
import { applyTimeouts } from '../../../broker/queues/state/decide-round.ts'
import { expireJobs, finishJobs } from '../../../broker/queues/state/finish-jobs.ts'
import { endAcks } from '../../../broker/queues/state/pending-acks.ts'
import { RateTurns } from '../../../broker/queues/limits/rate-turns.ts'
import { decideShared, type SharedRequest } from '../../../broker/queues/limits/shared-state.ts'
import type { RoundRequest, Settlement, SettlementOutcome } from '../../../broker/queues/state/round.ts'
import { fc } from '../../support/properties.ts'
import { Played } from './played.ts'

const done: SettlementOutcome = { kind: 'done' }
const retry = (delayMs: number): SettlementOutcome => ({ kind: 'retry', delayMs, reason: 'r' })

/** A queue whose records have the given keys. `-` is a record without a key. By default, all keys have the same 32-bit hash. */
function latestQueue(keys: string, hashOf: (key: string) => number = () => 1): Played {
  const played = new Played(keys.length, (offset) => (keys[offset] === '-' ? 0 : hashOf(keys[offset] as string)))
  played.digestOf = (offset) => (keys[offset] === '-' ? undefined : keys[offset])
  played.policy = { ordering: 'latest', perKey: 0 }
  played.scanCount = 1000
  return played
}

const distinct = (key: string): number => key.charCodeAt(0)

/** Runs rounds until one leases jobs, as the partition leader does, and returns their offsets. */
function lease(played: Played, max = 10, changes: Partial<RoundRequest> = {}): number[] {
  for (let round = 0; round < 60; round++) {
    const { leased } = played.work('w', max, [], changes)
    if (leased.length > 0) return leased.map(({ offset }) => offset)
  }
  return []
}

function settle(played: Played, offset: number, outcome: SettlementOutcome): void {
  expect(played.work('w', 0, [{ offset, attempt: 0, outcome }]).errors).toEqual([undefined])
}

/** Completes all jobs one at a time, and returns their offsets. */
function drain(played: Played, changes: Partial<RoundRequest> = {}): number[] {
  const offsets: number[] = []
  for (let [offset] = lease(played, 1, changes); offset !== undefined; [offset] = lease(played, 1, changes)) {
    offsets.push(offset)
    settle(played, offset, done)
  }
  return offsets
}

describe('a filter', () => {
  it('counts each offset once, as a job, as filtered or as compacted', () => {
    const played = new Played(10)
    played.matches = (offset) => offset % 3 === 0
    played.compacted.add(4).add(6)
    played.limits.unfinishedMax = 1
    played.scanCount = 10
    expect(drain(played)).toEqual([0, 3, 9])
    expect(played.totals).toMatchObject({ completed: 3, filtered: 5, compacted: 2 })
  })

  it('does not count a record that was finished before it was scanned', () => {
    const played = new Played(3)
    played.matches = () => false
    played.write(finishJobs(played.state, { logStartOffset: 0, offsets: [1], intent: undefined }))
    expect(drain(played)).toEqual([])
    expect(played.state.progress).toMatchObject({ startOffset: 3, totals: { completed: 1, filtered: 2 } })
  })
})

describe("ordering: 'latest'", () => {
  it('runs one job for 10,000 queued records of a key', () => {
    const played = latestQueue('a'.repeat(10_000))
    expect(drain(played)).toEqual([9999])
    expect(played.totals).toMatchObject({ completed: 1, superseded: 9999 })
  })

  it('supersedes neither keys with the same hash nor records without a key', () => {
    expect(drain(latestQueue('ab--abc')).sort((a, b) => a - b)).toEqual([2, 3, 4, 5, 6])
  })

  it('replaces a job that waits for a retry, without the backoff', () => {
    const played = latestQueue('aa')
    played.count = 1
    lease(played)
    settle(played, 0, retry(1e6))
    played.count = 2
    expect(played.work('w', 1).leased).toMatchObject([{ offset: 1, attempt: 1 }])
    expect(played.state.counts).toMatchObject({ delayed: 0 })
  })

  it.each(['retry', 'release', 'expiry', 'aborted transaction'])('lets a running job finish, and supersedes it after its %s', (end) => {
    const played = latestQueue('aaa')
    played.count = 1
    lease(played)
    played.count = 3
    if (end === 'aborted transaction') settle(played, 0, { kind: 'done-in-transaction', transaction: { producerId: 1, epoch: 0 } })
    expect(lease(played)).toEqual([])
    played.reload()
    if (end === 'retry' || end === 'release') settle(played, 0, end === 'retry' ? retry(1e6) : { kind: 'return' })
    played.write(endAcks(played.state, () => 'abort', played.nowMs).records)
    played.write(applyTimeouts(played.state, played.nowMs + 1000))
    expect(played.totals.superseded).toBe(2)
    expect(drain(played)).toEqual([2])
  })

  it.each([
    ['a newer record and a redriven one', [0, 3], 2],
    ['a redriven record and a newer one', [2, 0], 3],
    ['records redriven in order', [2, 2], 3],
    ['records redriven in reverse order', [1, 3], 2],
  ])('compares %s by their original offsets', (_records, distances, newest) => {
    for (const before of ['waiting', 'leased', 'ordered by key', 'truncated']) {
      const played = latestQueue('aaaaa')
      played.redriveDistances = [0, 0, ...distances]
      played.count = 2
      drain(played, { leader: { epoch: 1 } })
      // Otherwise the review would supersede a redriven copy of offset 0 before it is leased.
      if (before === 'leased') played.compacted.add(1)
      if (before === 'ordered by key') played.policy = { ordering: 'key', perKey: 0 }
      played.count = 3
      if (before === 'leased') lease(played, 1, { leader: { epoch: 1 } })
      else played.work('w', 0, [], { leader: { epoch: 1 } })
      played.reload()
      played.count = before === 'truncated' ? 5 : 4
      played.work('w', 0, [], { leader: { epoch: 1 } })
      played.count = 4
      played.work('w', 0, [], { leader: { epoch: 2, inherited: { epoch: 1, upTo: 4 } } })
      if (before === 'leased') settle(played, 2, retry(0))
      played.policy = { ordering: 'latest', perKey: 0 }
      expect(drain(played, { leader: { epoch: 2 } }), before).toEqual([newest])
    }
  })

  it('lets a finished record with options supersede a redriven job only once its outcome is known', () => {
    const played = latestQueue('aaa')
    played.redriveDistances = [0, 0, 2]
    played.count = 2
    drain(played)
    played.count = 3
    played.work('w', 0)
    const options = { token: 'x', expiresMs: 0, dropsOverdue: false, hasDependencies: false, duplicateOf: undefined }
    played.work('w', 0, [], { rescanned: { from: 1, upTo: 2, jobs: [{ offset: 1, key: 1, digest: 'a', options }] } })
    expect([played.state.job(2)?.state, played.state.progress?.review]).toEqual(['ready', { offset: 1, upTo: 3 }])
  })

  it('keeps the place of a key that changes while it waits', () => {
    const played = latestQueue('abcdaaaa', distinct)
    expect(drain(played)).toEqual([7, 1, 2, 3])
  })

  it('delivers a key that changes before every round', () => {
    const played = latestQueue('aaaa')
    played.count = 1
    played.work('w', 0)
    played.count = 2
    expect(played.work('w', 1).leased).toMatchObject([{ offset: 1 }])
  })

  it('supersedes at the limit of unfinished jobs, and continues beyond it', () => {
    const played = latestQueue('abababcc', distinct)
    played.limits.unfinishedMax = 2
    expect(drain(played)).toEqual([4, 5, 7])
  })

  it("coalesces the tracked jobs and the backlog that ordering: 'key' has left", () => {
    const played = latestQueue('a'.repeat(5000))
    played.limits.unfinishedMax = 1000
    played.policy = { ordering: 'key', perKey: 0 }
    for (let round = 0; round < 5; round++) played.work('w', 0)
    expect(played.state.progress?.backlogs).toMatchObject([{ count: 4500 }])
    played.policy = { ordering: 'latest', perKey: 0 }
    expect(drain(played)).toEqual([4999])
    expect(played.totals).toMatchObject({ completed: 1, superseded: 4999 })
  })

  it('supersedes nothing once the workers disagree', () => {
    const played = latestQueue('aaa')
    played.count = 1
    lease(played)
    played.count = 2
    lease(played)
    played.policy = { ordering: 'key', perKey: 0 }
    played.count = 3
    settle(played, 0, retry(0))
    expect(drain(played)).toEqual([0, 1, 2])
  })

  it.each([0, 2])('runs the newest remaining record if the partition loses the one that superseded it (log start %s)', (logStartOffset) => {
    const played = latestQueue('aababab', distinct)
    played.work('w', 0, [], { leader: { epoch: 1 } })
    played.count = 5
    played.work('w', 0, [], { leader: { epoch: 2, inherited: { epoch: 1, upTo: 5 } } })
    played.logStartOffset = logStartOffset
    played.write(expireJobs(played.state, logStartOffset, undefined, played.nowMs))
    played.reload()
    expect(drain(played, { leader: { epoch: 2 } }).sort((a, b) => a - b)).toEqual([3, 4])
  })

  it('changes a bounded number of blocks in one decision', () => {
    const played = new Played(64 * 500, (offset) => 1 + offset)
    played.digestOf = (offset) => String(offset < 64 * 500 ? offset : (offset - 64 * 500) * 64)
    played.matches = (offset) => offset % 64 === 0 || offset >= 64 * 500
    played.policy = { ordering: 'latest', perKey: 0 }
    played.scanCount = 64 * 100
    for (let round = 0; round < 5; round++) played.work('w', 0)
    played.count += 500
    played.work('w', 0)
    expect(played.totals.superseded).toBeLessThanOrEqual(200)
    for (let round = 0; round < 2; round++) played.work('w', 0)
    expect(played.totals.superseded).toBe(500)
  })
})

describe('limits.perKey', () => {
  function limited(count: number, keyOf: (offset: number) => number, perKey: number): Played {
    const played = new Played(count, keyOf)
    played.policy = { ordering: 'none', perKey }
    played.scanCount = 1000
    return played
  }

  it('passes a key with more jobs than the queue can track', () => {
    const played = limited(5003, (offset) => (offset < 5000 ? 1 : offset === 5000 ? 2 : 0), 2)
    played.limits.unfinishedMax = 1000
    expect([lease(played), lease(played), lease(played)]).toEqual([[0, 1], [5000, 5001, 5002], []])
  })

  it('does not count a job that waits for a retry', () => {
    const played = limited(4, () => 1, 1)
    expect(lease(played)).toEqual([0])
    settle(played, 0, retry(1e6))
    expect(lease(played)).toEqual([1])
  })

  it('applies a changed or removed limit to the waiting jobs', () => {
    const played = limited(6, () => 1, 1)
    expect(lease(played)).toEqual([0])
    played.policy = { ordering: 'none', perKey: 3 }
    expect(lease(played)).toEqual([1, 2])
    played.policy = { ordering: 'none', perKey: 0 }
    expect(lease(played)).toEqual([3, 4, 5])
  })

  it('applies to jobs that were tracked without their keys', () => {
    let key = 0
    const played = new Played(4, () => key)
    expect(lease(played, 4)).toHaveLength(4)
    for (const offset of [1, 2, 3]) settle(played, offset, retry(0))
    key = 1
    played.policy = { ordering: 'none', perKey: 2 }
    expect([lease(played), lease(played)]).toEqual([[1], []])
  })
})

describe('turns', () => {
  function fair(count: number, keyOf: (offset: number) => number, keyIntervalMs?: number): Played {
    const played = new Played(count, keyOf)
    played.policy = { ordering: 'none', perKey: 0, isFair: true, keyIntervalMs, scanTarget: count }
    played.scanCount = 1000
    return played
  }

  it('serves no key twice while another waits, whatever the backlogs and the limit of tracked jobs', () =>
    fc.assert(
      fc.property(fc.array(fc.integer({ min: 1, max: 40 }), { minLength: 2, maxLength: 5 }), fc.constantFrom(30, 1000), (sizes, max) => {
        const keys = sizes.flatMap((size, key) => Array<number>(size).fill(key + 1))
        const played = fair(keys.length, (offset) => keys[offset]!)
        played.limits.unfinishedMax = max
        const offsets = drain(played)
        expect(offsets.toSorted((a, b) => a - b)).toEqual([...keys.keys()])
        const turns = offsets.map((offset) => offset - keys.indexOf(keys[offset]!))
        expect(turns).toEqual(turns.toSorted((a, b) => a - b))
      }),
    ))

  it('allows no extra start of a key after a failover, and forgets idle keys', () => {
    const played = fair(6, (offset) => 1 + (offset % 2), 1000)
    played.wanted.leaseMs = 1e6
    expect(lease(played)).toEqual([0, 1])
    played.reload()
    played.nowMs += 999
    expect(lease(played)).toEqual([])
    played.nowMs += 60_000
    expect(lease(played)).toEqual([2, 3])
    played.nowMs += 1000
    played.work('w', 0)
    expect(played.state.options.keyHolds.all.size).toBe(0)
  })

  it('offers no job of a paused key that was tracked without its key', () => {
    let key = 0
    const played = new Played(3, (offset) => (offset === 0 ? 0 : key))
    played.scanCount = 1000
    expect(lease(played, 2)).toEqual([0, 1])
    key = 1
    played.policy = { ordering: 'none', perKey: 0 }
    settle(played, 1, { kind: 'return', keyPause: { key, durationMs: 1000 } })
    expect([lease(played), played.state.available(1, played.nowMs)]).toEqual([[], []])
  })
})

describe('the shared state', () => {
  function call(played: Played, request: SharedRequest, turns = new RateTurns()) {
    const { records, response } = decideShared(played.state, request, played.nowMs, turns)
    played.write(records)
    return response
  }

  it('keeps the first filter until it is replaced, and is not stored while it is empty', () => {
    const played = new Played(0)
    expect(call(played, {}).filter).toEqual([])
    expect(played.log.size).toBe(0)
    call(played, { initialFilter: { conditions: ['key=a'] } })
    expect(call(played, { initialFilter: { conditions: ['key=b'] } }).filter).toEqual(['key=a'])
    expect(call(played, { filter: { conditions: ['key=b'] } }).filter).toEqual(['key=b'])
    call(played, { filter: { conditions: [] } })
    expect(played.state.isGone).toBe(true)
  })

  it('reserves consecutive time slots, and saves none up', () => {
    const played = new Played(0)
    const reserve = (intervalMs: number): number => call(played, { starts: { count: 1, intervalMs, partition: 0 } }).waitMs
    expect([reserve(100), reserve(100), reserve(100), reserve(10)]).toEqual([0, 100, 200, 30])
    played.nowMs += 60_000
    expect([reserve(10), reserve(10)]).toEqual([0, 10])
  })

  /** A function that requests a slot for a partition, and returns `waitMs`. */
  function requester(played: Played): (partition: number, intervalMs?: number) => number {
    const turns = new RateTurns()
    return (partition, intervalMs = 10_000) => call(played, { starts: { count: 1, intervalMs, partition } }, turns).waitMs
  }

  it('reserves only a slot that begins soon, for the partition that has waited longest', () => {
    const played = new Played(0)
    const request = requester(played)
    expect([request(0), request(1), request(2), request(0)]).toEqual([0, -9600, -12_000, -12_000])
    played.nowMs += 9600
    expect([request(2), request(1)]).toEqual([-2400, 400])
  })

  it('passes over partitions that do not return', () => {
    const played = new Played(0)
    const request = requester(played)
    for (let partition = 0; partition < 100; partition++) request(partition)
    const startedMs = played.nowMs
    for (let waitMs = request(99); waitMs < 0; waitMs = request(99)) played.nowMs -= waitMs
    expect(played.nowMs - startedMs).toBeLessThanOrEqual(16_000)
  })

  it.each([
    ['the rate was raised', 2000, 0, 2000],
    ['the clock has moved back by an hour', 10_000, -3_600_000, 10_000],
  ])('waits for one interval after %s', (_, intervalMs, jumpMs, expectedMs) => {
    const played = new Played(0)
    const request = requester(played)
    played.nowMs += 3_600_000
    request(0)
    played.nowMs += jumpMs
    expect(request(0, intervalMs)).toBe(400 - expectedMs)
    played.nowMs += expectedMs - 400
    expect(request(0, intervalMs)).toBe(400)
  })
})

const step = fc.record({
  produced: fc.nat(6),
  max: fc.nat(4),
  settled: fc.array(fc.constantFrom<SettlementOutcome>(done, done, retry(0), retry(20), { kind: 'return' }), { maxLength: 3 }),
  passedMs: fc.constantFrom(0, 0, 5, 50),
  isReloaded: fc.nat(9).map((n) => n === 0),
  /** The workers disagree on the ordering in this step. */
  isMixed: fc.nat(9).map((n) => n === 0),
})
const run = fc.record({
  keys: fc.string({ unit: fc.constantFrom(...'aaabbcdx-'.split('')), minLength: 150, maxLength: 150 }),
  steps: fc.array(step, { minLength: 10, maxLength: 50 }),
  unfinishedMax: fc.constantFrom(3, 8, 1000),
  scanCount: fc.constantFrom(3, 1000),
})

describe('with any workers and timing', () => {
  it.each([0, 1, 3])('every record is counted once, and the policy holds (perKey %s, or else latest)', async (perKey) => {
    await fc.assert(
      fc.property(run, ({ keys, steps, unfinishedMax, scanCount }) => {
        // The keys a and c have the same hash, and x does not match the filter.
        const played = latestQueue(keys, (key) => (key === 'c' ? distinct('a') : distinct(key)))
        const policy = perKey === 0 ? ({ ordering: 'latest', perKey } as const) : ({ ordering: 'none', perKey } as const)
        Object.assign(played, { count: 0, scanCount, matches: (offset: number) => keys[offset] !== 'x' })
        played.limits.unfinishedMax = unfinishedMax
        played.wanted.attemptsMax = 1000
        const completed: number[] = []
        const leased = (): number[] => [...Array(played.count).keys()].filter((offset) => played.state.job(offset)?.state === 'leased')
        const work = (max: number, outcomes: readonly SettlementOutcome[]): void => {
          const held = leased().slice(0, outcomes.length)
          const settlements = held.map((offset, at): Settlement => ({ offset, attempt: 0, outcome: outcomes[at] as SettlementOutcome }))
          const { errors } = played.work('w', max, settlements)
          completed.push(...held.filter((_, at) => outcomes[at] === done && errors[at] === undefined))
          for (const [key, offsets] of Map.groupBy(leased(), (offset) => keys[offset]))
            if (key !== '-') expect(offsets.length, `leases of ${key}`).toBeLessThanOrEqual(perKey || 1)
        }
        for (const { produced, max, settled, passedMs, isReloaded, isMixed } of steps) {
          played.count = Math.min(keys.length, played.count + produced)
          played.nowMs += passedMs
          played.policy = isMixed && perKey === 0 ? { ordering: 'key', perKey } : policy
          if (isReloaded) played.reload()
          work(max, settled)
        }
        played.policy = policy
        for (let round = 0; round < 2000 && played.state.progress?.startOffset !== played.count; round++) {
          played.nowMs += 5
          work(3, [done, done, done])
        }
        const produced = keys.slice(0, played.count).split('')
        const required = [...produced.keys()].filter(
          (at) => keys[at] !== 'x' && (perKey > 0 || keys[at] === '-' || produced.lastIndexOf(keys[at] as string) === at),
        )
        expect(completed).toEqual(expect.arrayContaining(required))
        expect(new Set(completed).size).toBe(completed.length)
        const filtered = produced.filter((key) => key === 'x').length
        expect(played.totals).toMatchObject({
          completed: completed.length,
          filtered,
          superseded: played.count - filtered - completed.length,
        })
        expect(played.state.trackedCount).toBe(0)
      }),
      { numRuns: 30 },
    )
  })
})
