import { describe, expect, it } from 'vitest'
import { CompactionPace } from '../../log/compaction/compaction-pace.ts'
import { createWorld } from './support.ts'

const running = new AbortController().signal

describe('compaction throttling', () => {
  it('limits the bytes per second', async () => {
    const { runtime, time } = createWorld()
    const pace = new CompactionPace(runtime, 1000)
    const startMs = time.nowMs
    for (let spent = 0; spent < 5000; spent += 100) {
      const wait = pace.spend(100, running)
      while (time.timerCount > 0) time.advance(10)
      await wait
    }
    expect(time.nowMs - startMs).toBeGreaterThanOrEqual(4900)
    expect(time.nowMs - startMs).toBeLessThanOrEqual(5100)
  })

  it('does not accumulate unused quota', async () => {
    const { runtime, time } = createWorld()
    const pace = new CompactionPace(runtime, 1000)
    time.advance(60_000)
    const wait = pace.spend(1000, running)
    time.advance(999)
    expect(time.timerCount).toBe(1)
    time.advance(1)
    await wait
  })

  it('never waits with a rate of 0', async () => {
    const { runtime, time } = createWorld()
    await new CompactionPace(runtime, 0).spend(1e12, running)
    expect(time.timerCount).toBe(0)
  })

  it('reports when to yield to other work, and yields', async () => {
    const { runtime, time } = createWorld()
    const pace = new CompactionPace(runtime, 0)
    await pace.pause(running)
    expect(pace.shouldYield).toBe(false)
    time.advance(2)
    expect(pace.shouldYield).toBe(true)
    let hadTurn = false
    setImmediate(() => {
      hadTurn = true
    })
    await pace.pause(running)
    expect([hadTurn, pace.shouldYield]).toEqual([true, false])
  })

  it('ends a wait and cancels its timer immediately when stopped', async () => {
    const { runtime, time } = createWorld()
    const stop = new AbortController()
    const wait = new CompactionPace(runtime, 1).spend(1000, stop.signal)
    expect(time.timerCount).toBe(1)
    stop.abort(new Error('stopped'))
    await expect(wait).rejects.toThrow('stopped')
    expect(time.timerCount).toBe(0)
  })
})
