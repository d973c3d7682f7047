/** Replicas of a partition stay in different racks through every operation that places or moves them. */
import { describe, expect, it } from 'vitest'
import { reassign } from '../../controller/metadata/reassign.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { CONSUMER_OFFSETS_TOPIC } from '../../protocol/naming/internal-topics.ts'
import { fc } from '../support/properties.ts'
import { Cluster, OPERATIONS } from './balanced-cluster.ts'

type Step = readonly [keyof typeof OPERATIONS, number, number, boolean]

const steps = fc.array(fc.tuple(fc.constantFrom(...(Object.keys(OPERATIONS) as Step[0][])), fc.nat(20), fc.nat(8), fc.boolean()), {
  maxLength: 20,
  size: 'max',
})

function racksOf(names: string, minLength: number) {
  return fc.array(fc.constantFrom(...names.split('')), { minLength, maxLength: 6 }).map((racks) => racks.join(''))
}

async function perform(cluster: Cluster, [operation, node, count, runsBalancer]: Step): Promise<void> {
  try {
    OPERATIONS[operation](cluster, cluster.node(1 + (node % cluster.image.nodes.size)), count)
  } catch (error) {
    if (!TidemarkError.is(error) || !['DATA_DIR_INVALID', 'INVALID_REPLICATION_FACTOR'].includes(error.code)) throw error
  }
  if (runsBalancer) await cluster.round()
}

async function recover(cluster: Cluster): Promise<void> {
  for (const { nodeId, rack } of cluster.image.nodes.values()) cluster.start(nodeId, rack)
  await cluster.settle()
}

describe('with at least as many racks as replicas', () => {
  it('never assigns two replicas to one rack, and finishes every drain', async () => {
    const property = fc.property(racksOf('abcd', 0), steps, async (more, history) => {
      const cluster = new Cluster(`abc${more}`)
      for (const step of history) {
        await perform(cluster, step)
        expect(cluster.crowded).toEqual([])
      }
      await recover(cluster)
      expect(cluster.crowded).toEqual([])
      expect(cluster.assignments.flat().filter((id) => cluster.node(id).draining)).toEqual([])
    })
    await fc.assert(property, { seed: 46, numRuns: 150 })
  })

  it('assigns a replica to a rack that is down only if the other racks are too few', () => {
    const cluster = new Cluster('aabbcc')
    cluster.stop(5, 6)
    cluster.create(6, 2)
    expect(cluster.replicasOn(5) + cluster.replicasOn(6)).toBe(0)
    cluster.create(6, 3)
    expect([5, 6].map((id) => cluster.replicasOn(id))).toEqual([3, 3])
  })

  it('expands an internal topic to a rack that is down, and raises min.insync.replicas when the rack is back', async () => {
    const cluster = new Cluster('abc')
    cluster.create(3, 3)
    await cluster.settle()
    cluster.stop(3)
    cluster.create(4, 1, CONSUMER_OFFSETS_TOPIC)
    cluster.start(4, 'a')
    await cluster.settle()
    expect(cluster.crowded).toEqual([])
    await recover(cluster)
    const topic = cluster.image.topics.get(CONSUMER_OFFSETS_TOPIC)
    expect(topic?.partitions.map(({ isr }) => isr.length)).toEqual([3, 3, 3, 3])
    expect(topic?.config.minInsyncReplicas).toBe(2)
  })

  it('pauses a drain while the other node of the rack is down, until that node is drained too', async () => {
    const cluster = new Cluster('aabbcc')
    cluster.create(6, 3)
    await cluster.settle()
    cluster.stop(2)
    cluster.alter({ nodeId: 1, action: 'drain' })
    await cluster.settle()
    expect(cluster.replicasOn(1)).toBe(3)
    cluster.alter({ nodeId: 2, action: 'drain' })
    await cluster.settle()
    expect(cluster.replicasOn(1)).toBe(0)
  })

  it.each(['a', 'abc', 'aabbcc'])('gives new nodes in the racks %s a share of their racks', async (added) => {
    const cluster = new Cluster('abc')
    cluster.create(36, 3)
    for (const [index, rack] of added.split('').entries()) {
      await cluster.settle()
      cluster.start(4 + index, rack)
    }
    await cluster.settle()
    for (const nodes of Map.groupBy(cluster.image.nodes.values(), ({ rack }) => rack).values()) {
      for (const { nodeId } of nodes) expect(cluster.replicasOn(nodeId)).toBeGreaterThanOrEqual((0.75 * 36) / nodes.length)
    }
  })
})

describe('replicas that share a rack', () => {
  it('are spread when more racks register', async () => {
    const property = fc.property(racksOf('ab', 1), steps, racksOf('abcd', 1), async (first, history, later) => {
      const cluster = new Cluster(first)
      for (const step of history) await perform(cluster, step)
      for (const rack of later) {
        cluster.start(cluster.image.nodes.size + 1, rack)
        await cluster.round()
      }
      await recover(cluster)
      expect(cluster.crowded).toEqual([])
    })
    await fc.assert(property, { seed: 46, numRuns: 50 })
  })

  it('are spread once a rolling restart has set the rack of every node, also across a controller failover', async () => {
    const property = fc.property(racksOf('abcd', 4), async (racks) => {
      const cluster = new Cluster(' '.repeat(racks.length))
      cluster.create(60, 3)
      await cluster.settle()
      const before = cluster.assignments
      for (const [index, rack] of racks.split('').entries()) {
        await cluster.settle()
        expect(cluster.assignments).toEqual(before)
        cluster.start(index + 1, rack)
      }
      await cluster.round()
      await cluster.balancer.run(async (step) => cluster.commit(step(cluster.image)))
      cluster.balancer.restart(cluster.image)
      await cluster.settle()
      expect(cluster.crowded).toEqual([])
    })
    await fc.assert(property, { seed: 46, numRuns: 10 })
  })

  it('stay in place after a manual reassignment, until a node is undrained with a throttle', async () => {
    const cluster = new Cluster('aabbcc')
    cluster.create(6, 3, 'orders')
    await cluster.settle()
    cluster.commit(reassign(cluster.image, { partitions: [{ topic: 'orders', partition: 0, replicas: [1, 2, 3] }] }).records)
    await recover(cluster)
    expect(cluster.crowded).toEqual([[1, 2, 3]])
    cluster.alter({ nodeId: 4, action: 'undrain', throttleBytesPerSecond: 2 ** 20 })
    await cluster.settle()
    expect(cluster.crowded).toEqual([])
  })
})

it('prefers available nodes for the replicas that exceed the number of racks', () => {
  const cluster = new Cluster('aabb')
  cluster.stop(3, 4)
  cluster.create(4, 3, 'orders')
  expect(cluster.crowded).toEqual([])
  expect(cluster.image.topics.get('orders')?.partitions.map(({ isr }) => isr.length)).toEqual([2, 2, 2, 2])
})
