/**
 * Jobs that wait behind an unfinished job with the same key (backlogs), and the accounting of jobs whose records are removed from the log.
 */
import { describe, expect, it } from 'vitest'
import { finishJobs, purge, restart } from '../../../broker/queues/state/finish-jobs.ts'
import { KEY_BACKLOGS_MAX } from '../../../broker/queues/state/intake.ts'
import { encodeRecord } from '../../../broker/queues/state/queue-records.ts'
import type { QueueRecord } from '../../../broker/queues/state/queue-state.ts'
import type { GrantedLease } from '../../../broker/queues/state/lease-jobs.ts'
import type { SettlementOutcome, Settlement } from '../../../broker/queues/state/round.ts'
import { QueueProgressValue } from '../../../protocol/gen/tidemark/v1/queue_records.ts'
import { fc } from '../../support/properties.ts'
import { Played } from './played.ts'

const LATER: SettlementOutcome = { kind: 'retry', delayMs: 1e9, reason: 'blocked' }

function settled(leased: readonly GrantedLease[], outcomeOf: (offset: number) => SettlementOutcome): Settlement[] {
  return leased.map(({ offset, attempt }) => ({ offset, attempt, outcome: outcomeOf(offset) }))
}

/**
 * Leases and settles jobs for `roundCount` rounds. Jobs for which `isBlocked` is true are not acknowledged. Returns the acknowledged
 * offsets in order.
 */
function run(played: Played, roundCount: number, isBlocked: (offset: number) => boolean = () => false): number[] {
  const done: number[] = []
  for (let round = 0; round < roundCount; round++) {
    const { leased } = played.work('w', 50)
    done.push(...leased.map(({ offset }) => offset).filter((offset) => !isBlocked(offset)))
    played.work(
      'w',
      0,
      settled(leased, (offset) => (isBlocked(offset) ? LATER : { kind: 'done' })),
    )
  }
  return done
}

/** Runs a queue with 500 jobs of one key that never finish, followed by 5 jobs of other keys. It tracks at most 20 unfinished jobs. */
function hotKey(): { played: Played; done: number[] } {
  const played = new Played(505, (offset) => (offset < 500 ? 1 : offset))
  played.scanCount = 100
  Object.assign(played.limits, { unfinishedMax: 20 })
  return { played, done: run(played, 10, (offset) => offset < 500) }
}

describe('a blocked key with more jobs than the queue tracks', () => {
  it('blocks no other key, and its own jobs follow in order', () => {
    const { played, done } = hotKey()
    expect(done).toEqual([500, 501, 502, 503, 504])
    expect(played.state.trackedCount).toBe(10)
    played.reload()
    played.nowMs += 2e9
    expect(run(played, 520)).toEqual(Array.from({ length: 500 }, (_, offset) => offset))
    expect(played.state.progress).toMatchObject({ startOffset: 505, backlogs: [], totals: { completed: 505, compacted: 0 } })
  })

  it('is stored so that a version without backlogs scans its jobs again', () => {
    const { log } = hotKey().played
    const { value } = encodeRecord([...log.values()].find(({ kind }) => kind === 'progress') as QueueRecord)
    expect(QueueProgressValue.decode(value as Buffer)).toMatchObject({ startOffset: 0, nextOffset: 10, scannedOffset: 505 })
  })

  it('fails a purge that must keep the newer jobs in it', () => {
    const { state } = hotKey().played
    expect(() => purge(state, { from: 0, upTo: 400, keepsNewer: true }, 0)).toThrow('the preview is outdated')
    expect(purge(state, { from: 0, upTo: 505, keepsNewer: true }, 0).purged).toBe(500)
  })

  it('is counted in full by a purge, and is cleared by a reset', () => {
    expect(purge(hotKey().played.state, { from: 0, upTo: 510 }, 0).purged).toBe(505)
    const { played } = hotKey()
    played.write(restart(played.state, 503, 1))
    expect(run(played, 2)).toEqual([503, 504])
  })
})

it('blocked keys beyond the number of backlogs fill the queue up to its limit, and no further', () => {
  const keyCount = KEY_BACKLOGS_MAX + 10
  const played = new Played(keyCount * 20, (offset) => 1 + (offset % keyCount))
  played.scanCount = 1000
  played.limits.unfinishedMax = 1000
  run(played, 8, () => true)
  expect(played.state.progress?.backlogs).toHaveLength(KEY_BACKLOGS_MAX)
  expect(played.state.trackedCount).toBeLessThanOrEqual(1000)
  played.limits.unfinishedMax = 600
  played.count *= 2
  run(played, 2, () => true)
  expect(played.state.progress?.nextOffset).toBeLessThan(played.count)
})

it('jobs that are finished ahead of the scan are never delivered', () => {
  const played = new Played(200)
  const intent = Buffer.from('redrive')
  played.write(finishJobs(played.state, { logStartOffset: 0, offsets: [0, 1, 3, 150], intent }))
  played.reload()
  expect(played.state.progress).toMatchObject({ startOffset: 2, nextOffset: 2, intent })
  expect([1, 2, 3, 4, 150].map((offset) => played.state.isUnfinished(offset))).toEqual([false, true, false, true, false])
  const done = run(played, 5)
  expect(done).toHaveLength(196)
  expect(done).not.toContain(150)
  expect(played.totals).toMatchObject({ completed: 200, compacted: 0 })
})

const step = fc.oneof(
  {
    weight: 8,
    arbitrary: fc.record({ kind: fc.constant('work' as const), outcome: fc.constantFrom('done', 'done', 'retry', 'reject', 'crash') }),
  },
  fc.record({ kind: fc.constant('trim' as const), count: fc.nat(30) }),
  fc.record({ kind: fc.constant('compact' as const), offsets: fc.array(fc.nat(119), { maxLength: 10 }) }),
  fc.record({ kind: fc.constantFrom('reload' as const, 'wait' as const, 'wait' as const, 'purge' as const) }),
)

it('every job is counted exactly once, and the jobs of a key are acknowledged in order', async () => {
  const keyOf = (offset: number): number => (offset % 5 === 4 ? 2 + (offset % 3) : 1)
  await fc.assert(
    fc.property(fc.array(step, { maxLength: 40 }), (steps) => {
      const played = new Played(120, keyOf)
      played.scanCount = 25
      played.limits.unfinishedMax = 8
      const acknowledged: number[] = []
      const take = (outcome: string): void => {
        const { leased } = played.work('w', 3)
        if (outcome === 'crash') return
        const outcomeOf = (offset: number): SettlementOutcome => {
          if (played.compacted.has(offset)) return { kind: 'gone' }
          if (outcome === 'done') acknowledged.push(offset)
          return outcome === 'done' ? { kind: 'done' } : { kind: outcome as 'retry' | 'reject', delayMs: 40, reason: 'r' }
        }
        played.work('w', 0, settled(leased, outcomeOf))
        expect(played.state.trackedCount).toBeLessThanOrEqual(8)
      }
      take('done')
      for (const one of steps) {
        if (one.kind === 'work') take(one.outcome)
        else if (one.kind === 'trim') played.logStartOffset = Math.min(120, played.logStartOffset + one.count)
        else if (one.kind === 'compact') for (const offset of one.offsets) played.compacted.add(offset)
        else if (one.kind === 'purge') played.write(purge(played.state, { from: played.logStartOffset, upTo: 60 }, played.nowMs).records)
        else if (one.kind === 'reload') played.reload()
        else played.nowMs += 50
      }
      for (let round = 0; round < 1000 && played.state.progress?.startOffset !== 120; round++) {
        played.nowMs += 50
        played.bury()
        take('done')
      }
      const { completed, deadLettered, expired, compacted, purged } = played.totals
      expect(completed + deadLettered + expired + compacted + purged).toBe(120)
      expect(completed).toBe(new Set(acknowledged).size)
      expect(compacted).toBeLessThanOrEqual(played.compacted.size)
      if (played.logStartOffset === 0) expect(expired).toBe(0)
      for (const offsets of Map.groupBy(acknowledged, keyOf).values()) expect(offsets).toEqual(offsets.toSorted((a, b) => a - b))
    }),
    { numRuns: 100 },
  )
})
