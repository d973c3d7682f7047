import { describe, expect, it, vi } from 'vitest'
import { AssignmentThrottle } from '../../../broker/groups/assignment-throttle.ts'
import { streamOf } from '../../support/random.ts'
import type { Mistakes } from './sim-coordinator.ts'
import { keyOf } from './sim-coordinator.ts'
import { SimWorld } from './sim-world.ts'

const FAULT_MS = 60_000
const SEEDS = 40
/** Regression seeds. Each found a bug that has been fixed. */
const SEEDS_THAT_FAILED = [456, 1183, 2020, 2086]

/** Returns the failure for the seed, or undefined if it passes. */
async function problemOf(seed: number, mistakes: Mistakes = {}): Promise<string | undefined> {
  const world = new SimWorld(seed, mistakes)
  try {
    await world.play(FAULT_MS)
    return undefined
  } catch (error) {
    return error instanceof Error ? error.message : String(error)
  }
}

describe('a group under random faults', () => {
  it.each([...Array.from({ length: SEEDS }, (_, index) => index + 1), ...SEEDS_THAT_FAILED])(
    'preserves its invariants (seed %i)',
    async (seed) => {
      const world = new SimWorld(seed)
      await world.play(FAULT_MS)
      expect(world.acknowledgedCount).toBeGreaterThan(0)
      expect(world.takeoverCount).toBeGreaterThan(0)
    },
  )
})

describe('a throttled group under random faults', () => {
  it.each(Array.from({ length: SEEDS / 2 }, (_, index) => index + 1))('preserves its invariants (seed %i)', async (seed) => {
    const chance = streamOf(seed, 'throttle')
    using _ = vi.spyOn(AssignmentThrottle.prototype, 'isThrottled').mockImplementation(() => chance() < 0.8)
    expect(await problemOf(seed)).toBeUndefined()
  })
})

describe('a run', () => {
  it('depends only on its seed', async () => {
    const runs = [new SimWorld(7), new SimWorld(7)]
    for (const world of runs) await world.play(FAULT_MS)
    const [one, other] = runs.map(({ eventCount, acknowledgedCount, takeoverCount }) => ({ eventCount, acknowledgedCount, takeoverCount }))
    expect(other).toEqual(one)
  })
})

/** Coordinator bugs that the simulation must detect. */
const MISTAKES: Readonly<Record<string, Mistakes>> = {
  'M28: commits are not fenced': {
    commit: (commit, state) => {
      const key = keyOf(commit)
      const holder = [...state.members.values()].find(({ held }) => held.has(key))
      const assignedEpoch = holder?.held.get(key)?.assigned ?? 0
      return {
        ...commit,
        memberId: holder?.memberId ?? commit.memberId,
        partitions: commit.partitions.map((one) => ({ ...one, assignedEpoch })),
      }
    },
  },
  'partitions are given away before they are let go of': {
    beat: (beat, state) => ({ ...beat, memberEpoch: state.members.get(beat.memberId)?.epoch ?? beat.memberEpoch, owned: new Set() }),
  },
  'late heartbeats count as letting go': {
    beat: (beat, state) => ({ ...beat, memberEpoch: state.members.get(beat.memberId)?.epoch ?? beat.memberEpoch }),
  },
  'late commits take an offset back': { commit: (commit) => ({ ...commit, mayGoBack: true }) },
  'answers do not wait for their commit': { isHasty: true },
  'a new coordinator takes members for silent too early': { forgetsGrace: true },
}

describe('the simulation', () => {
  it.each(Object.entries(MISTAKES))('detects that %s', async (_, mistakes) => {
    for (let seed = 1; seed <= 200; seed++) if ((await problemOf(seed, mistakes)) !== undefined) return
    expect.fail('200 seeds, and nothing was noticed')
  })
})
