/** Webhook backoff. */
import { expect, it } from 'vitest'
import { retryDelayMs, retryAfterMs } from '../../../broker/webhooks/backoff.ts'

it('the backoff grows to eight hours, and is at least the delay that the endpoint requests', () => {
  expect([1, 2, 3, 9, 50].map((attempt) => retryDelayMs(attempt, 5000, undefined, 0.5))).toEqual([
    5000, 15_000, 45_000, 28_800_000, 28_800_000,
  ])
  expect(retryDelayMs(1, 5000, undefined, 0)).toBe(4500)
  expect(retryDelayMs(1, 5000, 60_000, 0.5)).toBe(60_000)
  expect(retryDelayMs(1, 5000, 1e12, 0.5)).toBe(86_400_000)
})

it('parses the requested delay as seconds or as a date', () => {
  const nowMs = Date.parse('2026-01-01T00:00:00Z')
  expect(retryAfterMs('120', nowMs)).toBe(120_000)
  expect(retryAfterMs('Thu, 01 Jan 2026 00:01:00 GMT', nowMs)).toBe(60_000)
  expect(retryAfterMs('Wed, 31 Dec 2025 00:00:00 GMT', nowMs)).toBeUndefined()
  expect(retryAfterMs('soon', nowMs)).toBeUndefined()
  expect(retryAfterMs(undefined, nowMs)).toBeUndefined()
})
