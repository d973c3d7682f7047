import { expect, it } from 'vitest'
import { TurnQuota } from '../../runtime/turns.ts'

it('starts a limited number of tasks per turn, in order', async () => {
  const turns: (() => void)[] = []
  const quota = new TurnQuota({ nextTurn: (run) => void turns.push(run) }, 2)
  const started: number[] = []
  const results = [0, 1, 2, 3, 4].map((at) => quota.run(async () => started.push(at) && at))
  const byTurn = [started.splice(0)]
  for (const turn of turns) {
    turn()
    byTurn.push(started.splice(0))
  }
  expect(byTurn).toEqual([[0, 1], [2, 3], [4], []])
  expect(await Promise.all(results)).toEqual([0, 1, 2, 3, 4])
})
