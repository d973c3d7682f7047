/** Concurrent faults during reassignments and node replacements. Every acknowledged record must be readable in the end. */
import { describe, expect, it } from 'vitest'
import { TidemarkError } from '../../../protocol/errors.ts'
import { type Chance, pick, streamOf } from '../../support/random.ts'
import { Faults } from '../faults.ts'
import { takeOut } from './membership.ts'
import { play, type Scenario, TOPIC } from './scenario.ts'

const KILLS = ['kill', 'power', 'lead and die']
const CUTS = ['isolate', 'one way', 'not transitive', 'reset']

/** Injects overlapping faults until `end`. */
class Storm {
  readonly chance: Chance
  readonly #faults: Faults
  #isOver = false

  constructor(s: Scenario, kinds: readonly string[]) {
    this.chance = streamOf(s.cluster.seed, 'storm')
    this.#faults = new Faults(s.cluster, this.chance, kinds)
    const again = (): void => {
      if (this.#isOver) return
      this.#faults.step()
      // Repair faults often enough that a majority of the nodes can communicate from time to time.
      if (this.chance() < 0.7) this.#faults.relieve(pick(this.chance, s.cluster.nodes))
      s.cluster.time.after(this.chance() * 800, again)
    }
    again()
  }

  end(): void {
    this.#isOver = true
    this.#faults.heal()
  }
}

function load(s: Scenario): void {
  for (const name of ['p1', 'p2']) {
    s.producer(name).start([TOPIC], 30)
    s.follow(`${name}-reader`)
  }
}

/** Picks three nodes in random order. */
function someThree(s: Scenario, chance: Chance): number[] {
  const left = s.cluster.nodes.map(({ nodeId }) => nodeId)
  return Array.from({ length: 3 }, () => left.splice(Math.floor(chance() * left.length), 1)[0] as number)
}

describe('node crashes and network partitions', () => {
  it.each([1, 2])('during reassignments lose no acknowledged record (seed %i)', (seed) =>
    play({ seed, nodeCount: 5 }, async (s) => {
      load(s)
      const storm = new Storm(s, [...KILLS, ...CUTS])
      const places = new Set<string>()
      const acknowledged = new Set<number>()
      for (let move = 0; move < 12; move++) {
        // Continue with the next reassignment even if this one is rejected or gets no response.
        s.admin.cluster.reassign(TOPIC, 0, someThree(s, storm.chance)).catch((error: unknown) => TidemarkError.from(error))
        await s.advance(1500)
        if (s.state.addingReplicas.length === 0) places.add(s.state.replicas.join())
        acknowledged.add(s.history.acknowledgedCount)
      }
      storm.end()
      expect(places.size, 'moves that ended').toBeGreaterThan(4)
      expect(acknowledged.size, 'between moves something was acknowledged').toBeGreaterThan(4)
    }),
  )

  it('while nodes are removed and rejoin as new members lose no acknowledged record', () =>
    play({ seed: 9, nodeCount: 5 }, async (s) => {
      load(s)
      const storm = new Storm(s, KILLS)
      for (let turn = 0; turn < 3; turn++) {
        const node = pick(storm.chance, s.cluster.nodes)
        await takeOut(s, node.nodeId, () => node.kill())
        node.loseDisk()
        node.join = s.cluster.nodes.filter((other) => other !== node).map(({ nodeId }) => nodeId)
        node.start()
        await s.until('it is let in as a new one', () => s.cluster.image.nodes.get(node.nodeId)?.fenced === false, 60_000)
      }
      storm.end()
    }))
})

describe('an offset', () => {
  it.each([1, 2])('has one value, whichever leaders are paused and killed (seed %i)', (seed) =>
    play({ seed }, async (s) => {
      load(s)
      const chance = streamOf(seed, 'pauses')
      for (let round = 0; round < 6; round++) {
        await s.advance(300 + chance() * 300)
        const { leader } = s
        leader.life?.process.pause()
        await s.until('another leads', () => s.state.leader > 0 && s.state.leader !== leader.nodeId)
        const next = s.leader
        await s.advance(chance() * 300)
        // The new leader dies just as the old one resumes, still acting as leader.
        if (chance() < 0.5) next.kill()
        else next.losePower()
        leader.life?.process.resume()
        await s.advance(chance() * 1500)
        next.start()
        await s.until('somebody leads', () => s.cluster.nodes.some((node) => s.cluster.partitionOf(node, TOPIC)?.isLeader === true))
      }
      expect(s.countOf('replica.truncated'), 'logs that had something else').toBeGreaterThan(0)
    }),
  )
})

it.each([1, 2, 3])('E01 disks that fill up repeatedly, some at the same time, lose no acknowledged record (seed %i)', (seed) =>
  play({ seed }, async (s) => {
    load(s)
    const storm = new Storm(s, CUTS)
    for (let time = 0; time < 12; time++) {
      const full = s.cluster.nodes.filter(() => storm.chance() < 0.5).map(({ disk }) => disk.files)
      for (const files of full) files.capacityBytes = files.usedBytes + Math.floor(storm.chance() * 2000)
      await s.advance(storm.chance() * 3000)
      for (const files of full) files.capacityBytes = Number.MAX_SAFE_INTEGER
      await s.advance(storm.chance() * 1000)
    }
    storm.end()
    expect(s.countOf('disk.full')).toBeGreaterThan(0)
  }),
)
