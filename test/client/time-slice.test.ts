/** The time slice that the loops of a client share, on a clock that only the test advances. */
import { expect, it } from 'vitest'
import { TimeSlice } from '../../client/time-slice.ts'
import { nodeTimers } from '../../runtime/node.ts'
import type { Timers } from '../../runtime/runtime.ts'

function setUp() {
  const time = { nowMs: 0 }
  const events: string[] = []
  const timers: Timers = {
    ...nodeTimers,
    nextTurn: (run) =>
      nodeTimers.nextTurn(() => {
        events.push('|')
        run()
      }),
    after(delayMs, run) {
      events.push(`(${delayMs} ms)`)
      return nodeTimers.after(0, run)
    },
  }
  const slice = new TimeSlice({ clock: { now: () => 0, monotonic: () => time.nowMs }, timers })
  const loop = async (name: string, count: number, callMs: number): Promise<void> => {
    for (let n = 0; n < count; n++) {
      if (slice.isSpent()) await slice.next()
      events.push(name)
      time.nowMs += callMs
    }
  }
  return { time, events, slice, loop }
}

it('gives the slices to competing loops in turn', async () => {
  const { events, loop } = setUp()
  await Promise.all([loop('a', 6, 5), loop('b', 2, 10), loop('c', 2, 10)])
  expect(events.join('')).toBe('aa|aa|b|c|aa|b|c')
})

it('pauses after a long call, so that a request can complete', async () => {
  const { events, loop } = setUp()
  await loop('a', 2, 1000)
  expect(events.join('')).toBe('a|(20 ms)|a')
})

it('samples the clock at least every 16 calls, and at every call once they are slow', () => {
  const { time, slice } = setUp()
  const isSpent = slice.sampler()
  for (let n = 0; n < 1000; n++) isSpent()
  const results = Array.from({ length: 20 }, () => {
    time.nowMs += 10
    return isSpent()
  })
  expect(results.slice(15)).toEqual([true, true, true, true, true])
})
