import { expect, it } from 'vitest'
import { warmUp } from '../../scripts/bench/warm-up.ts'

const roundsFor = (scores: readonly (readonly number[])[]) => warmUp('kafka', scores.length, async (round) => scores[round] ?? [])

const repeated = (score: number, count: number): number[] => Array<number>(count).fill(score)

it('continues through a plateau of eight rounds, and ends once the median has stopped improving', async () => {
  const scores = [10, 11, 16, 19, 24, 22, 27, 27, 27, 27, 22, 22, 27, 32, 40, ...repeated(50, 20)]
  expect(await roundsFor(scores.map((score) => [score]))).toBe(28)
})

it('continues while one of the scores improves, even if the first round was better', async () => {
  expect(await roundsFor([200, 100, 102, 104, 106, 108, 110, ...repeated(120, 20)].map((score) => [50, score]))).toBe(20)
})

it('fails if the server is still improving after the last round', async () => {
  await expect(roundsFor([[1], [2], [3], [4], [5]])).rejects.toThrow('kafka is still improving after 5 warm-up rounds')
})
