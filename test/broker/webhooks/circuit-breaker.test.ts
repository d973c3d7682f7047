import { describe, expect, it } from 'vitest'
import { CircuitBreaker, type RequestKind } from '../../../broker/webhooks/circuit-breaker.ts'

const job = (timestampMs: number, attempt = 1) => ({ attempt, record: { timestampMs } })
const FRESH = [job(1), job(2), job(3)]
const RETRIES = [job(1, 3), job(2, 2), job(3, 4)]

/** Fails requests until the circuit opens, and returns how many that took. */
function trip(breaker: CircuitBreaker, nowMs = 0, sentMs = nowMs, kind: RequestKind = 'regular'): number {
  let count = 0
  for (; !breaker.isOpen; count++) breaker.failed(kind, sentMs, nowMs)
  return count
}

function opened(attemptsMax = 10): CircuitBreaker {
  const breaker = new CircuitBreaker({ concurrency: 10, attemptsMax })
  trip(breaker)
  return breaker
}

/** Seconds between consecutive failed probes. */
function probeIntervals(breaker: CircuitBreaker, jobs: typeof FRESH, count: number): number[] {
  const intervals: number[] = []
  for (let [nowMs, lastMs] = [0, 0]; intervals.length < count; nowMs += 1000) {
    const probe = breaker.startProbe(jobs, nowMs, 0)
    if (probe === undefined) continue
    breaker.failed(probe.kind, nowMs, nowMs)
    intervals.push((nowMs - lastMs) / 1000)
    lastMs = nowMs
  }
  return intervals
}

describe('opening the circuit', () => {
  it('takes as many consecutive failures as the concurrency, and at least five', () => {
    expect([1, 10, 500].map((concurrency) => trip(new CircuitBreaker({ concurrency, attemptsMax: 10 })))).toEqual([5, 10, 500])
  })

  it('starts counting again after a success', () => {
    const breaker = new CircuitBreaker({ concurrency: 1, attemptsMax: 10 })
    for (let at = 0; at < 4; at++) breaker.failed('regular', 0, 0)
    breaker.succeeded('regular')
    expect(trip(breaker)).toBe(5)
  })

  it('takes twice as many failures after each successful probe, until a regular request succeeds', () => {
    const breaker = opened()
    const counts = Array.from({ length: 7 }, () => {
      breaker.succeeded('fresh')
      breaker.succeeded('bypass')
      return trip(breaker)
    })
    expect(counts).toEqual([20, 40, 80, 160, 320, 640, 640])
    breaker.succeeded('regular')
    expect(trip(breaker)).toBe(10)
  })

  it('does not wait for more failures if they are slow', () => {
    const breaker = opened()
    breaker.succeeded('fresh')
    expect(trip(breaker, 15_000, 0)).toBe(10)
  })
})

describe('backoff', () => {
  it('grows to 15 s for records that have not been attempted, and to 5 minutes for retries', () => {
    expect(probeIntervals(opened(), FRESH, 6)).toEqual([1, 2, 4, 8, 15, 15])
    expect(probeIntervals(opened(), RETRIES, 11)).toEqual([1, 2, 4, 8, 16, 32, 64, 128, 256, 300, 300])
  })

  it('grows to 5 minutes if a failed probe dead-letters its record', () => {
    expect(probeIntervals(opened(1), FRESH, 11).at(-1)).toBe(300)
  })

  it('is not increased by requests that were in flight when the circuit opened', () => {
    const breaker = opened()
    for (let at = 0; at < 9; at++) breaker.failed('regular', 0, 500)
    expect(breaker.waitMs(500)).toBe(500)
  })

  it('of retries does not delay a new record, and is still reported', () => {
    const breaker = opened()
    const nowMs = 1000 * probeIntervals(breaker, RETRIES, 10).reduce((sum, seconds) => sum + seconds)
    expect(breaker.backoffMs(nowMs)).toBe(300_000)
    expect(breaker.startProbe([...RETRIES, job(0)], nowMs, 0)).toMatchObject({ kind: 'fresh', job: job(0) })
  })

  it('that the endpoint requests applies to probes too, for at most 5 minutes', () => {
    const breaker = opened()
    breaker.hold(0, 3_600_000)
    expect(breaker.startProbe(FRESH, 299_999, 0)).toBeUndefined()
    expect(breaker.startProbe(FRESH, 300_000, 0)).toBeDefined()
  })
})

describe('a probe', () => {
  it('is the newest record that has not been attempted, and every third time a random one', () => {
    const breaker = opened()
    const picked = [1e5, 2e5, 3e5, 4e5].map((nowMs) => {
      const probe = breaker.startProbe([...FRESH, job(9, 2)], nowMs, 0.5)
      breaker.failed('fresh', nowMs, nowMs)
      return probe?.job.record.timestampMs
    })
    expect(picked).toEqual([3, 3, 2, 3])
  })

  it('is the last in queue order if timestamps are equal', () => {
    const jobs = [job(1), job(1), job(1)]
    expect(opened().startProbe(jobs, 1000, 0)?.job).toBe(jobs[2])
  })

  it('is the record with the fewest attempts if all have failed', () => {
    expect(opened().startProbe(RETRIES, 1000, 0)).toEqual({ kind: 'retry', job: job(2, 2), bypass: [] })
  })

  it('waits for the previous probe of its kind only', () => {
    const breaker = opened()
    const start = (jobs: typeof FRESH) => breaker.startProbe(jobs, 1000, 0)?.kind
    expect([[], RETRIES, RETRIES, FRESH, FRESH].map(start)).toEqual([undefined, 'retry', undefined, 'fresh', undefined])
    breaker.cancelled('fresh')
    expect(start(FRESH)).toBe('fresh')
  })

  it('takes newer records past the oldest only if those fail although the endpoint works', () => {
    const breaker = opened()
    expect(breaker.startProbe(FRESH, 1000, 0)?.bypass).toEqual([])
    breaker.succeeded('fresh')
    trip(breaker, 1000)
    expect(breaker.startProbe(FRESH, 2000, 0)?.bypass).toEqual([job(2), job(1)])
  })
})
