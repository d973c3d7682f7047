import { describe, expect, it } from 'vitest'
import { type ClassicMistakes, ClassicWorld } from './classic-world.ts'

const FAULT_MS = 60_000
const SEEDS = 30

describe('a group of Kafka consumers under random faults', () => {
  it.each(Array.from({ length: SEEDS }, (_, index) => index + 1))('preserves its invariants (seed %i)', async (seed) => {
    const world = new ClassicWorld(seed)
    await world.play(FAULT_MS)
    expect(world.commitCount).toBeGreaterThan(0)
  })
})

const MISTAKES: Readonly<Record<string, ClassicMistakes>> = {
  'commits are not fenced': { isUnfenced: true },
  'answers do not wait for their commit': { isHasty: true },
}

describe('the simulation', () => {
  it.each(Object.entries(MISTAKES))('detects that %s', async (_, mistakes) => {
    for (let seed = 1; seed <= 200; seed++) {
      try {
        await new ClassicWorld(seed, mistakes).play(FAULT_MS)
      } catch {
        return
      }
    }
    expect.fail('200 seeds, and nothing was noticed')
  })
})
