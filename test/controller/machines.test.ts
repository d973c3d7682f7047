/** Placement, registration and cluster time when machines run several nodes. */
import { describe, expect, it } from 'vitest'
import { machineOf, nodesOfMachine } from '../../controller/metadata/machines.ts'
import type { NodeMetadata } from '../../controller/metadata/image.ts'
import { LOCAL_MOVES_MAX } from '../../controller/metadata/local-moves.ts'
import { targetReplicas } from '../../controller/metadata/lookup.ts'
import { registerNode } from '../../controller/metadata/nodes.ts'
import { listReassignments, originalReplicas, reassign } from '../../controller/metadata/reassign.ts'
import { createTopics, growTopics } from '../../controller/metadata/topics.ts'
import { NodeClocks } from '../../controller/liveness/node-clocks.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { CONSUMER_OFFSETS_TOPIC } from '../../protocol/naming/internal-topics.ts'
import { fc } from '../support/properties.ts'
import { Cluster, OPERATIONS } from './balanced-cluster.ts'
import { createContext, requestOf } from './fixtures.ts'

function machines(...nodeCounts: number[]): Cluster {
  const cluster = new Cluster('')
  for (const [index, count] of nodeCounts.entries()) cluster.startMachine(index + 1, count)
  return cluster
}

/** Up to three nodes, which may share a machine. */
function someNodes({ image }: Cluster, { nodeId }: NodeMetadata, count: number): number[] {
  const ids = [...image.nodes.keys()]
  return [...new Set([0, 1, 2].map((step) => ids[(ids.indexOf(nodeId) + step * count) % ids.length] as number))]
}

function reassignFirstPartitions(cluster: Cluster, replicas: number[]): void {
  const partitions = [...cluster.image.topics.keys()].map((topic) => ({ topic, partition: 0, replicas }))
  cluster.commit(reassign(cluster.image, { partitions }).records)
}

const MACHINE_OPERATIONS: Record<string, (cluster: Cluster, node: NodeMetadata, count: number) => void> = {
  ...OPERATIONS,
  join: (cluster, { rack }, count) => cluster.startMachine(cluster.nodeCounts.size + 1, 1 + (count % 3), rack),
  addCores: (cluster, node) => cluster.startMachine(machineOf(node), nodesOfMachine(cluster.image, machineOf(node)).length + 1, node.rack),
  stopMachine: (cluster, node) => cluster.stop(...nodesOfMachine(cluster.image, machineOf(node)).map(({ nodeId }) => nodeId)),
  changeRack: (cluster, { nodeId }, count) => cluster.start(nodeId, 'abc'.charAt(count % 4)),
  drain: (cluster, { nodeId }) => cluster.alter({ nodeId, action: 'drain' }),
  reassign: (cluster, node, count) => reassignFirstPartitions(cluster, someNodes(cluster, node, count)),
  cancel: (cluster) => reassignFirstPartitions(cluster, []),
  createAssigned(cluster, node, count) {
    const { image } = cluster
    const topics = [{ name: `assigned-${image.version}`, places: [someNodes(cluster, node, count)], configs: {} }]
    cluster.commit(createTopics(image, { topics, validateOnly: false }, createContext(undefined, 10_000 + image.version)).records)
  },
  growAssigned(cluster, node, count) {
    const places = [someNodes(cluster, node, count)]
    const topics = [...cluster.image.topics.values()].map(({ name, partitions }) => ({ name, partitions: partitions.length + 1, places }))
    cluster.commit(growTopics(cluster.image, { topics, validateOnly: false }).records)
  },
}

/** The replica lists, from before and after any reassignment, that name a machine twice. */
function sharing({ image }: Cluster): number[][] {
  return [...image.topics.values()]
    .flatMap(({ partitions }) => partitions.flatMap((state) => [originalReplicas(state), targetReplicas(state)]))
    .filter((ids) => new Set(ids.map((id) => id % 1000)).size < ids.length)
}

describe('placement on machines', () => {
  it('never assigns two replicas of a partition to one machine', async () => {
    const layouts = fc.array(fc.tuple(fc.integer({ min: 1, max: 4 }), fc.constantFrom('', 'a', 'b')), { minLength: 1, maxLength: 4 })
    const then = fc.constantFrom(undefined, 'balance' as const, 'round' as const)
    const step = fc.tuple(fc.constantFrom(...Object.keys(MACHINE_OPERATIONS)), fc.nat(30), fc.nat(8), then)
    const property = fc.property(layouts, fc.array(step, { maxLength: 30, size: 'max' }), async (layout, history) => {
      const cluster = machines()
      for (const [index, [count, rack]] of layout.entries()) cluster.startMachine(index + 1, count, rack)
      for (const [operation, node, count, next] of history) {
        const nodes = [...cluster.image.nodes.values()]
        try {
          MACHINE_OPERATIONS[operation]?.(cluster, nodes[node % nodes.length] as NodeMetadata, count)
        } catch (error) {
          if (!TidemarkError.is(error) || !['DATA_DIR_INVALID', 'INVALID_REPLICATION_FACTOR'].includes(error.code)) throw error
        }
        expect(sharing(cluster)).toEqual([])
        if (next !== undefined) await cluster[next]()
        expect(sharing(cluster)).toEqual([])
      }
      for (const [first, count] of cluster.nodeCounts) cluster.startMachine(first, count, cluster.node(first).rack)
      await cluster.settle()
      expect(sharing(cluster)).toEqual([])
    })
    await fc.assert(property, { seed: 63, numRuns: 300 })
  })

  it('counts machines for the default replication factor, for internal topics and before a drain', async () => {
    const cluster = machines(4, 4)
    const request = { topics: [{ name: CONSUMER_OFFSETS_TOPIC, configs: {} }], validateOnly: false }
    cluster.commit(createTopics(cluster.image, request, createContext({ partitions: 1, replicas: 0 })).records)
    await cluster.settle()
    expect(cluster.assignments[0]).toHaveLength(1)
    cluster.startMachine(3, 1)
    await cluster.settle()
    expect(cluster.assignments[0]).toHaveLength(3)
    cluster.alter({ nodeId: 3, action: 'drain' })
    expect(cluster.node(3).draining).toBe(false)
  })

  it.each([1, 3])('leaves no node far above its share after %i machines have added nodes', async (count) => {
    const cluster = machines(...Array.from({ length: count }, () => 1))
    cluster.create(48, count)
    for (let first = 1; first <= count; first++) {
      cluster.startMachine(first, 4)
      await cluster.settle()
    }
    for (const id of cluster.image.nodes.keys()) {
      expect(cluster.replicasOn(id)).toBeLessThanOrEqual(1.25 * 12)
      expect(cluster.assignments.filter(([leader]) => leader === id).length).toBeLessThanOrEqual((1.25 * 12) / count)
    }
  })

  it('copies few partitions at a time within a machine, and gives the space back if its disk becomes full', async () => {
    const cluster = machines(1)
    cluster.create(24, 1)
    cluster.startMachine(1, 3)
    for (let round = 0; round < 3; round++) await cluster.balance()
    expect(listReassignments(cluster.image).partitions).toHaveLength(LOCAL_MOVES_MAX)
    OPERATIONS.fillDisk(cluster, cluster.node(1001))
    await cluster.balance()
    expect(listReassignments(cluster.image).partitions).toEqual([])
    cluster.startMachine(1, 3)
    await cluster.settle()
    expect(cluster.replicasOn(1)).toBe(24)
  })
})

describe('the registration of a machine', () => {
  it('refuses an id of another machine, in both directions', () => {
    const cluster = machines(1, 2)
    cluster.start(2001, '')
    expect(() => cluster.startMachine(1, 3)).toThrow('--cores needs node id 2001')
    expect(() => registerNode(cluster.image, requestOf(1002), () => false)).toThrow('additional node that node 2 runs')
  })

  it('refuses fewer nodes until the others are drained, and then unregisters them', async () => {
    const cluster = machines(4, 2, 2)
    cluster.create(16, 3)
    expect(() => cluster.startMachine(1, 2)).toThrow(/--cores 7\b.*tidemark cluster drain 2001 3001 /)
    for (const nodeId of [2001, 3001]) cluster.alter({ nodeId, action: 'drain' })
    expect(() => cluster.startMachine(1, 2)).toThrow('would no longer run')
    await cluster.settle()
    cluster.startMachine(1, 2)
    expect(nodesOfMachine(cluster.image, 1).map(({ nodeId }) => nodeId)).toEqual([1, 1001])
  })
})

it('does not let the clock of a large machine outvote the others', () => {
  const { image } = machines(5, 1, 1)
  const clocks = new NodeClocks({ monotonic: () => 0 })
  for (const node of image.nodes.values()) clocks.recordClock(node.nodeId, machineOf(node) === 1 ? 9000 : 1000)
  expect(clocks.time(image)).toEqual({ atLeastMs: 1000, atMostMs: 1000, clockCount: 3 })
})
