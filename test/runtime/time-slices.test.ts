import { expect, it } from 'vitest'
import { TimeSlices } from '../../runtime/turns.ts'

it('runs work in order, 20 ms per turn, and passes on its results and errors', async () => {
  let nowMs = 0
  const turns: (() => void)[] = []
  const timers = { after: expect.unreachable, every: expect.unreachable, nextTurn: (run: () => void) => void turns.push(run) }
  const slices = new TimeSlices({ clock: { now: () => nowMs, monotonic: () => nowMs }, timers } as never)
  const started: number[] = []
  const results = [15, 15, 50, 0, 19, 19, 1].map((tookMs, at) =>
    slices.run(() => {
      started.push(at)
      nowMs += tookMs
      if (at === 2) throw new Error('refused')
      return Promise.resolve(at)
    }),
  )
  const settled = Promise.allSettled(results)
  const byTurn = [started.splice(0)]
  for (const turn of turns) {
    turn()
    byTurn.push(started.splice(0))
  }
  expect(byTurn).toEqual([[0, 1], [2], [3, 4, 5], [6], []])
  expect((await settled).map((one) => (one.status === 'fulfilled' ? one.value : 'error'))).toEqual([0, 1, 'error', 3, 4, 5, 6])
})

it('limits the number of tasks per turn, even if they take no time', () => {
  const turns: (() => void)[] = []
  const timers = { nextTurn: (run: () => void) => void turns.push(run) }
  const slices = new TimeSlices({ clock: { monotonic: () => 0 }, timers } as never, 20, 2)
  const started: number[] = []
  for (const at of [0, 1, 2, 3, 4]) slices.call(() => started.push(at))
  const byTurn = [started.splice(0)]
  for (const turn of turns) {
    turn()
    byTurn.push(started.splice(0))
  }
  expect(byTurn).toEqual([[0, 1], [2, 3], [4], []])
})
