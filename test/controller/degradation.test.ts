/** What a demotion does to the partitions, and when the controller demotes and readmits a node. */
import { describe, expect, it } from 'vitest'
import { Balancer } from '../../controller/balancer.ts'
import { Demotions, DOUBLINGS_MAX, PROBATION_MS, SLOW_DISK_PROBATION_MS } from '../../controller/liveness/demotions.ts'
import { alterPartitions } from '../../controller/metadata/alter-partitions.ts'
import { preferLeaders } from '../../controller/metadata/balancing.ts'
import { bypassDegraded, demote, mayDemote, readmit } from '../../controller/metadata/degradation.ts'
import { versionWithLevel } from '../../controller/metadata/feature-levels.ts'
import type { MetadataImage, NodeMetadata, PartitionMetadata } from '../../controller/metadata/image.ts'
import { fenceNodes, unfenceNode } from '../../controller/metadata/node-states.ts'
import { createTopics } from '../../controller/metadata/topics.ts'
import { NodeConditions, SLOW_FOR_MS } from '../../controller/liveness/node-conditions.ts'
import type { HeartbeatRequest, RegisterNodeRequest } from '../../controller/requests/requests.ts'
import type { MetadataRecord } from '../../protocol/gen/tidemark/v1/metadata.ts'
import { silentLog } from '../../runtime/node.ts'
import { applyRecords, clusterOf, createContext, enter, runOf } from './fixtures.ts'

const SESSION_MS = 6000
const SLOW = { cause: 'slow-disk', evidence: 'slow' }

/** The metadata and the controller's in-memory state, on a clock that the test advances. */
class Rig {
  image: MetadataImage = clusterOf(0)
  nowMs = 0
  readonly #clock = { now: () => 0, monotonic: () => this.nowMs }
  readonly conditions = new NodeConditions(this.#clock, SESSION_MS)
  readonly #demotions = new Demotions({ clock: this.#clock, log: silentLog }, this.conditions)

  constructor(nodeCount = 3) {
    for (let nodeId = 1; nodeId <= nodeCount; nodeId++) this.start(nodeId)
  }

  start(nodeId: number, changes: Partial<RegisterNodeRequest> = {}): void {
    this.image = enter(this.image, nodeId, { version: versionWithLevel('1.0.0'), ...changes })
  }

  node(nodeId: number): NodeMetadata {
    return this.image.nodes.get(nodeId) as NodeMetadata
  }

  get degraded(): number[] {
    return [...this.image.nodes.values()].filter(({ degradation }) => degradation !== undefined).map(({ nodeId }) => nodeId)
  }

  get partition(): PartitionMetadata {
    return this.image.topics.get('t')?.partitions[0] as PartitionMetadata
  }

  commit(records: readonly MetadataRecord[]): void {
    if (records.length === 0) return
    const { image, delta } = applyRecords(this.image, ...records)
    this.image = image
    this.#demotions.follow(image, delta, true)
  }

  createTopic(replicas: number[], minIsr: number): this {
    const topics = [{ name: 't', places: [replicas], configs: { 'min.insync.replicas': `${minIsr}` } }]
    this.commit(createTopics(this.image, { topics, validateOnly: false }, createContext()).records)
    return this
  }

  /** Proposes an ISR on behalf of the leader. Returns the error code, if any. */
  propose(...nodeIds: number[]): string | undefined {
    const { leader, leaderEpoch, partitionEpoch } = this.partition
    const isr = nodeIds.map((nodeId) => runOf(this.image, nodeId))
    const partitions = [{ topicId: this.image.topics.get('t')?.topicId ?? '', partition: 0, leaderEpoch, partitionEpoch, isr }]
    const { records, response } = alterPartitions(this.image, { ...runOf(this.image, leader), partitions })
    this.commit(records)
    return response.partitions[0]?.error?.code
  }

  /** Lets `ms` pass, with a heartbeat from each node and a review every second. `reports` overrides the heartbeat of a healthy node. */
  run(ms: number, reports: Record<number, Partial<HeartbeatRequest>> = {}): void {
    for (const untilMs = this.nowMs + ms; this.nowMs < untilMs;) {
      this.nowMs += 1000
      for (const node of this.image.nodes.values()) {
        const healthy = { metadataVersion: this.image.version, wantFence: false, wantShutdown: false, syncMs: 2 }
        this.conditions.recordHeartbeat(this.image, node, { ...runOf(this.image, node.nodeId), ...healthy, ...reports[node.nodeId] })
      }
      this.review()
    }
  }

  review(): void {
    this.commit(this.#demotions.next(this.image))
  }

  setReachable(nodeId: number, isReachable: boolean): void {
    this.conditions.recordReachable(this.node(nodeId), isReachable)
    this.review()
  }

  /** The time until no node is degraded. */
  probationMs(): number {
    const startMs = this.nowMs
    while (this.degraded.length > 0) this.run(1000)
    return this.nowMs - startMs
  }
}

describe('a demotion', () => {
  it('moves leadership and shrinks the ISR in one batch, and the balancer does not undo it', () => {
    const rig = new Rig().createTopic([1, 2, 3], 2)
    rig.commit(demote(rig.image, rig.node(1), SLOW))
    expect(rig.partition).toMatchObject({ leader: 2, isr: [2, 3], elr: [] })
    expect(rig.propose(2, 3, 1)).toBe('INELIGIBLE_REPLICA')
    rig.commit([readmit(rig.node(1))])
    expect(rig.propose(2, 3, 1)).toBeUndefined()
    rig.commit(preferLeaders(rig.image))
    expect(rig.partition.leader).toBe(1)
  })

  it.each([
    { replicas: [1, 2, 3], minIsr: 3, leader: 2 },
    { replicas: [1, 2], minIsr: 2, leader: 2 },
    { replicas: [1], minIsr: 1, leader: 1 },
  ])('never shrinks an ISR below its minimum: $replicas with a minimum of $minIsr', ({ replicas, minIsr, leader }) => {
    const rig = new Rig().createTopic(replicas, minIsr)
    rig.commit(demote(rig.image, rig.node(1), SLOW))
    expect(rig.partition).toMatchObject({ leader, isr: replicas })
    expect([...preferLeaders(rig.image), ...bypassDegraded(rig.image)]).toEqual([])
  })

  it('keeps the node in an ISR that would otherwise depend on a full disk', () => {
    const rig = new Rig().createTopic([1, 2, 3], 2)
    rig.commit(unfenceNode(rig.image, rig.node(3), 1))
    rig.commit(demote(rig.image, rig.node(1), SLOW))
    expect(rig.partition).toMatchObject({ leader: 2, isr: [1, 2, 3] })
  })

  it('lets the node stand in for one that fails, until that one is back', () => {
    const rig = new Rig().createTopic([1, 2, 3], 2)
    rig.commit(demote(rig.image, rig.node(1), SLOW))
    rig.commit(fenceNodes(rig.image, [3]))
    expect(rig.propose(2, 1)).toBeUndefined()
    rig.commit(unfenceNode(rig.image, rig.node(3)))
    expect(rig.propose(2, 1, 3)).toBeUndefined()
    expect(rig.partition.isr).toEqual([2, 3])
  })

  it('changes thousands of partitions in several batches of one round', async () => {
    const rig = new Rig()
    const topics = ['a', 'b', 'c', 'd', 'e'].map((name) => ({ name, places: Array(1000).fill([1, 2, 3]), configs: {} }))
    rig.commit(createTopics(rig.image, { topics, validateOnly: false }, createContext()).records)
    const sizes: number[] = []
    const decide = async (step: (image: MetadataImage) => readonly MetadataRecord[]): Promise<void> => {
      const records = step(rig.image)
      if (records.length > 0) sizes.push(records.length)
      rig.commit(records)
    }
    await decide((image) => demote(image, rig.node(1), SLOW))
    await new Balancer({ expired: () => [] } as never, silentLog).run(decide)
    expect(sizes).toEqual([2001, 2000, 1000])
    expect(bypassDegraded(rig.image)).toEqual([])
  })

  it('applies to topics that are created later, and ends when the node restarts', () => {
    const rig = new Rig()
    rig.commit(demote(rig.image, rig.node(1), SLOW))
    rig.createTopic([1, 2, 3], 2).commit(bypassDegraded(rig.image))
    expect(rig.partition).toMatchObject({ leader: 2, isr: [2, 3] })
    rig.start(1)
    expect(rig.degraded).toEqual([])
  })

  it.each([
    [1, 0],
    [2, 0],
    [3, 1],
    [4, 1],
    [5, 2],
  ])('never affects a majority: of %i unreachable nodes, %i are demoted', (nodeCount, demotedCount) => {
    const rig = new Rig(nodeCount)
    for (const nodeId of rig.image.nodes.keys()) rig.setReachable(nodeId, false)
    expect(rig.degraded).toHaveLength(demotedCount)
  })

  it('counts machines, and does not count dedicated controllers among the brokers', () => {
    const rig = new Rig(0)
    for (const nodeId of [1, 2, 3]) rig.start(nodeId, { roles: ['broker'], machineNodeCount: 2 })
    for (const nodeId of [4, 5, 6]) rig.start(nodeId, { roles: ['controller'] })
    rig.start(1001, { roles: ['broker'], firstNodeId: 1 })
    rig.commit(demote(rig.image, rig.node(1), SLOW))
    expect([1001, 2, 4].map((nodeId) => mayDemote(rig.image, rig.node(nodeId)))).toEqual([true, false, true])
  })
})

describe('a slow disk', () => {
  it('is demoted after some seconds, with the evidence', () => {
    const rig = new Rig()
    rig.run(SLOW_FOR_MS, { 3: { syncMs: 200 } })
    expect(rig.degraded).toEqual([])
    rig.run(1000, { 3: { syncMs: 200 } })
    expect(rig.node(3).degradation?.evidence).toBe('an fsync took 200 ms, compared with 2 ms on the other nodes')
  })

  it.each([
    ['all disks are slow', { 1: { syncMs: 500 }, 2: { syncMs: 300 }, 3: { syncMs: 900 } }],
    ['a majority is slow', { 1: { syncMs: 500 }, 2: { syncMs: 500 } }],
    ['it is slower than the others, but fast enough', { 1: { syncMs: 90 } }],
    ['no other node writes', { 1: { syncMs: 500 }, 2: { syncMs: undefined }, 3: { syncMs: undefined } }],
  ])('is not demoted if %s', (_, reports) => {
    const rig = new Rig()
    rig.run(60_000, reports)
    expect(rig.degraded).toEqual([])
  })

  it('is not demoted for bursts', () => {
    const rig = new Rig()
    for (let burst = 0; burst < 20; burst++) {
      rig.run(4000, { 3: { syncMs: 800 } })
      expect(rig.degraded).toEqual([])
      rig.run(1000)
    }
  })

  it.each([10, 25, 45, 100])('does not flap if it alternates between slow and healthy every %i s', (seconds) => {
    const rig = new Rig()
    const readmittedInRound: number[] = []
    for (let round = 0; round < 30; round++) {
      rig.run(seconds * 1000, { 3: { syncMs: 300 } })
      expect(rig.degraded).toEqual([3])
      rig.run(seconds * 1000)
      if (rig.degraded.length === 0) readmittedInRound.push(round)
    }
    expect(readmittedInRound).toEqual([0, 1].filter((round) => SLOW_DISK_PROBATION_MS * 2 ** round <= seconds * 1000))
  })
})

describe('the probation', () => {
  it('doubles with each relapse up to a limit, and starts over after a long healthy period', () => {
    const rig = new Rig()
    const pause = (): number => {
      rig.setReachable(2, false)
      rig.setReachable(2, true)
      return rig.probationMs() / PROBATION_MS
    }
    expect(Array.from({ length: DOUBLINGS_MAX + 2 }, pause)).toEqual([1, 2, 4, 8, 16, 32, 32])
    rig.run(3_600_000)
    expect(pause()).toBe(1)
  })

  it('of a slow disk doubles only with the relapses of the disk', () => {
    const rig = new Rig()
    const pause = (): number => {
      rig.setReachable(2, false)
      rig.setReachable(2, true)
      return rig.probationMs() / 1000
    }
    const throttle = (): number => {
      rig.run(10_000, { 2: { syncMs: 300 } })
      return rig.probationMs() / 1000
    }
    expect([pause(), throttle(), pause(), throttle()]).toEqual([3, 30, 12, 60])
    rig.run(3_600_000)
    expect(throttle()).toBe(30)
  })

  it('is at most 30 s while most nodes have relapses', () => {
    const rig = new Rig()
    const pause = (nodeId: number): number => {
      rig.setReachable(nodeId, false)
      rig.setReachable(nodeId, true)
      return rig.probationMs() / 1000
    }
    expect([2, 2, 2, 2, 3, 2, 3, 2].map(pause)).toEqual([3, 6, 12, 24, 3, 48, 6, 30])
    rig.run(29.8 * 60_000)
    expect(pause(2)).toBe(96)
  })

  it('ends early if another node stops responding', () => {
    const rig = new Rig()
    rig.run(10_000, { 3: { syncMs: 300 } })
    rig.run(1000)
    rig.setReachable(2, false)
    rig.review()
    expect(rig.degraded).toEqual([2])
  })
})

describe('a node is cut off', () => {
  it('once it has been unreachable for the session timeout', () => {
    const rig = new Rig()
    rig.setReachable(2, false)
    rig.run(SESSION_MS - 1000)
    expect(rig.conditions.isCutOff(rig.node(2))).toBe(false)
    rig.run(1000)
    expect(rig.conditions.isCutOff(rig.node(2))).toBe(true)
  })

  it('while its metadata stays behind, also for a new active controller', () => {
    const rig = new Rig()
    const stale = { 2: { metadataVersion: rig.image.version - 1 } }
    rig.run(SESSION_MS + 2000, stale)
    expect([rig.node(2).degradation?.cause, rig.conditions.isCutOff(rig.node(2))]).toEqual(['stale-metadata', true])
    rig.commit(fenceNodes(rig.image, [2]))
    rig.conditions.clear()
    rig.setReachable(2, true)
    rig.run(1000, stale)
    expect(rig.conditions.isCutOff(rig.node(2))).toBe(true)
    rig.run(2000)
    expect(rig.conditions.isCutOff(rig.node(2))).toBe(false)
  })
})

describe('a broken link', () => {
  it.each([
    { name: 'one direction', links: { 1: [2] }, demoted: 2 },
    { name: 'both directions', links: { 2: [3], 3: [2] }, demoted: 2 },
    { name: 'all links from a node', links: { 3: [1, 2] }, demoted: 3 },
    { name: 'all links to a node', links: { 1: [3], 2: [3] }, demoted: 3 },
  ])('in $name demotes one node until it is repaired', ({ links, demoted }) => {
    const rig = new Rig(5)
    const reports = Object.entries(links).map(([from, to]) => [from, { unreachable: to.map((id: number) => runOf(rig.image, id)) }])
    rig.run(60_000, Object.fromEntries(reports))
    expect(rig.degraded).toEqual([demoted])
    expect(rig.probationMs()).toBeLessThanOrEqual(PROBATION_MS + 1000)
  })

  it('is not held against a node that has restarted since', () => {
    const rig = new Rig()
    const unreachable = [runOf(rig.image, 2)]
    rig.start(2)
    rig.run(5000, { 1: { unreachable } })
    expect(rig.degraded).toEqual([])
  })
})
