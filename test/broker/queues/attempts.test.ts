/** A job that crashes its worker exhausts its own attempts, but not those of the worker's other jobs. */
import { describe, expect, it } from 'vitest'
import { applyTimeouts } from '../../../broker/queues/state/decide-round.ts'
import type { GrantedLease } from '../../../broker/queues/state/lease-jobs.ts'
import type { Settlement } from '../../../broker/queues/state/round.ts'
import { webhookWorkerId } from '../../../broker/queues/webhook-queues.ts'
import { nodeRandom } from '../../../runtime/node.ts'
import { Played } from './played.ts'

const ack = ({ offset, attempt }: GrantedLease): Settlement => ({ offset, attempt, outcome: { kind: 'done' } })
const start = ({ offset, attempt }: GrantedLease): Settlement => ({
  offset,
  attempt,
  outcome: { kind: 'extend', leaseMs: 30, isStart: true },
})

/** Advances the clock to the exact expiry time of the leases, applies the timeouts and reloads the queue state. */
function expireLeases(played: Played): void {
  played.nowMs += played.wanted.leaseMs
  played.write(applyTimeouts(played.state, played.nowMs))
  played.reload()
}

describe.each([false, true])('a worker that reports starts: %s', (reportsStart) => {
  it.each([
    { attemptsMax: 1, crashCount: 2 },
    { attemptsMax: 2, crashCount: 2 },
    { attemptsMax: 5, crashCount: 5 },
  ])('with $attemptsMax attempts, the culprit crashes it $crashCount times and is the only dead letter', ({ attemptsMax, crashCount }) => {
    const played = new Played(30)
    Object.assign(played.wanted, { attemptsMax, reportsStart })
    const dead: number[] = []
    let crashes = 0
    while (played.state.progress?.startOffset !== 30) {
      const { leased } = played.work('w', 10)
      if (leased.some(({ isSuspect }) => isSuspect)) {
        expect(leased).toHaveLength(1)
        if (reportsStart) played.work('w', 0, leased.map(start))
      }
      if (leased.some(({ offset }) => offset === 14)) {
        crashes++
        expireLeases(played)
      } else played.work('w', 0, leased.map(ack))
      dead.push(...played.bury())
    }
    expect({ dead, crashes }).toEqual({ dead: [14], crashes: crashCount })
    expect(played.totals).toMatchObject({ completed: 29, deadLettered: 1 })
  })
})

it('one crash isolates no job, and takes none of its attempts', () => {
  const played = new Played(2)
  played.work('a', 2)
  expireLeases(played)
  for (const attempt of [2, 3, 4]) {
    const { leased } = played.work('b', 2)
    expect(leased).toMatchObject([0, 1].map((offset) => ({ offset, attempt, isSuspect: false })))
    played.work(
      'b',
      0,
      leased.map(({ offset }) => ({ offset, attempt, outcome: { kind: 'retry', delayMs: 0, reason: 'no' } })),
    )
  }
  expect(played.bury()).toEqual([0, 1])
})

it('the expiry of a suspect that was never started does not count as an attempt', () => {
  const played = new Played(2)
  Object.assign(played.wanted, { attemptsMax: 2, reportsStart: true })
  played.work('a', 2)
  for (let count = 0; count < 5; count++) {
    expireLeases(played)
    expect(played.work('a', 2).leased).toMatchObject([{ offset: 0, attempt: 2, isSuspect: true }])
  }
})

it('a job that dies at the moment at which its lease expires stays dead', () => {
  const played = new Played(1)
  played.wanted.attemptsMax = 1
  played.work('a', 1)
  played.nowMs += played.wanted.leaseMs
  played.write(applyTimeouts(played.state, played.nowMs))
  expect(played.work('a', 1).leased).toEqual([])
  expect(played.state.job(0)).toMatchObject({ state: 'dead', reason: expect.stringContaining('lease expired') })
})

it.each([
  { cause: 'a coordinator failover', worker: 'a', restarts: true },
  { cause: 'the failure of the node that delivers a webhook', worker: webhookWorkerId(1, nodeRandom), restarts: false },
])('$cause neither isolates a job nor uses its attempts', ({ worker, restarts }) => {
  const played = new Played(1)
  for (let attempt = 1; attempt <= 5; attempt++) {
    expect(played.work(worker, 1).leased).toMatchObject([{ attempt, isSuspect: false, isLast: false }])
    if (restarts) played.state.restartLeases(played.nowMs)
    expireLeases(played)
  }
})

it.each([
  { worker: 'an HTTP worker', settlementOf: ack },
  { worker: 'a share consumer', settlementOf: (lease: GrantedLease) => ack({ ...lease, attempt: 0 }) },
])('jobs that $worker always settles too late are isolated only for their last attempt', ({ settlementOf }) => {
  const played = new Played(2)
  played.wanted.attemptsMax = 5
  const counts = Array.from({ length: 7 }, () => {
    const { leased } = played.work('a', 2)
    expireLeases(played)
    played.work('a', 0, leased.map(settlementOf))
    return leased.length
  })
  expect({ counts, dead: played.bury() }).toEqual({ counts: [2, 2, 2, 2, 1, 1, 0], dead: [0, 1] })
})
