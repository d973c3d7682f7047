import { expect, it } from 'vitest'
import { RateLimiter } from '../../../../broker/partitions/replication/rate-limiter.ts'

const RATE = 100_000

function limiterAt(rate: number): { readonly limiter: RateLimiter; readonly time: { nowMs: number } } {
  const time = { nowMs: 0 }
  return { limiter: new RateLimiter({ monotonic: () => time.nowMs }, rate), time }
}

/**
 * Simulates one minute in which each peer sends requests at its interval in `periodsMs`. A request that the limiter allows transfers at
 * least one whole batch. Returns the bytes transferred per peer.
 */
function transfer(batchBytes: number, ...periodsMs: number[]): number[] {
  const { limiter, time } = limiterAt(RATE)
  const totals = periodsMs.map(() => 0)
  for (; time.nowMs < 60_000; time.nowMs++) {
    for (const [peer, periodMs] of periodsMs.entries()) {
      const allowed = time.nowMs % periodMs === 0 ? limiter.allowance(peer).bytes : 0
      if (allowed === 0) continue
      const bytes = Math.max(1, Math.floor(allowed / batchBytes)) * batchBytes
      limiter.charge(peer, bytes)
      totals[peer] = (totals[peer] ?? 0) + bytes
    }
  }
  return totals
}

it.each([
  [100, 1],
  [100, 400],
  [30_000, 7],
  [3 * RATE, 1],
])('holds the rate with batches of %i bytes and a request every %i ms', (batchBytes, periodMs) => {
  const [total = 0] = transfer(batchBytes, periodMs)
  expect(total / (60 * RATE)).toBeCloseTo(1, 1)
})

it('shares the rate, and does not starve the peer with fewer requests', () => {
  const [eager = 0, slow = 0] = transfer(1000, 1, 170)
  expect((eager + slow) / (60 * RATE)).toBeCloseTo(1, 1)
  expect(slow / (eager + slow)).toBeGreaterThan(0.25)
})

it('lets a batch larger than the rate through, and then waits for as long as the batch takes', () => {
  const { limiter, time } = limiterAt(1)
  expect(limiter.allowance(1)).toEqual({ bytes: 1, waitMs: 0 })
  limiter.charge(1, 500)
  expect(limiter.allowance(1)).toEqual({ bytes: 0, waitMs: 500_000 })
  time.nowMs = 500_000
  expect(limiter.allowance(1).bytes).toBeGreaterThan(0)
})

it('accumulates at most half a second of credit while idle', () => {
  const { limiter, time } = limiterAt(RATE)
  time.nowMs = 3_600_000
  expect(limiter.allowance(1).bytes).toBe(0.6 * RATE)
})
