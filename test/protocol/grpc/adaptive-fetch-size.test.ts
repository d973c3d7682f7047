import { expect, it } from 'vitest'
import { AdaptiveFetchSize } from '../../../protocol/grpc/adaptive-fetch-size.ts'

const MIB = 1024 * 1024

/** Sends sequential fetches of the allowed size over a link of the given bandwidth. Returns the duration of the last response. */
function ask(pace: AdaptiveFetchSize, bytesPerSecond: number, count: number, startMs = 0): number {
  let nowMs = startMs
  let tookMs = 0
  for (let asked = 0; asked < count; asked++) {
    const { bytes } = pace
    const askedMs = nowMs
    tookMs = 1 + (1000 * bytes) / bytesPerSecond
    nowMs += tookMs
    pace.onResponse({ bytes, requestedAtMs: askedMs, nowMs, mayHaveWaited: false })
  }
  return tookMs
}

it.each([50_000, 100_000, 1_000_000, 5_000_000])('at %i bytes per second a response takes at most two seconds', (rate) => {
  expect(ask(new AdaptiveFetchSize(16 * MIB), rate, 12)).toBeLessThanOrEqual(2001)
})

it('a fast link reaches the full fetch size after a few responses, even if it was slow before', () => {
  const pace = new AdaptiveFetchSize(16 * MIB)
  ask(pace, 1e9, 2)
  expect(pace.bytes).toBe(16 * MIB)
  ask(pace, 50_000, 2)
  expect(pace.bytes).toBeLessThan(100_000)
  ask(pace, 1e9, 4, 1e9)
  expect(pace.bytes).toBe(16 * MIB)
})

it('a long poll that waited for records does not affect the bandwidth estimate', () => {
  const pace = new AdaptiveFetchSize(16 * MIB)
  const { bytes } = pace
  pace.onResponse({ bytes: 100, requestedAtMs: 0, nowMs: 60_000, mayHaveWaited: true })
  expect(pace.bytes).toBe(bytes)
})
