import { fc } from '../support/properties.ts'
import { describe, expect, it } from 'vitest'
import { placeReplicas } from '../../controller/metadata/placement.ts'

function nodesOf(racks: readonly string[]) {
  return racks.map((rack, index) => ({ nodeId: index + 1, rack }))
}

/** Counts how often each node occurs in `nodeIds`, and returns the difference between the highest and the lowest count. */
function spread(nodeIds: readonly number[], nodeCount: number): number {
  const counts = Array.from({ length: nodeCount }, (_, index) => nodeIds.filter((nodeId) => nodeId === index + 1).length)
  return Math.max(...counts) - Math.min(...counts)
}

describe('placeReplicas', () => {
  it('spreads leaders and replicas evenly within one, with each partition on distinct nodes, from any start position', async () => {
    const cases = fc
      .integer({ min: 1, max: 12 })
      .chain((nodeCount) =>
        fc.tuple(fc.constant(nodeCount), fc.integer({ min: 1, max: nodeCount }), fc.integer({ min: 0, max: 60 }), fc.nat(1000)),
      )
    await fc.assert(
      fc.property(cases, ([nodeCount, replicas, partitionCount, start]) => {
        const placed = placeReplicas(nodesOf(Array(nodeCount).fill('')), partitionCount, replicas, start)
        expect(placed).toHaveLength(partitionCount)
        for (const nodeIds of placed) expect(new Set(nodeIds).size).toBe(replicas)
        expect(
          spread(
            placed.map(([leader]) => leader as number),
            nodeCount,
          ),
        ).toBeLessThanOrEqual(1)
        expect(spread(placed.flat(), nodeCount)).toBeLessThanOrEqual(1)
      }),
    )
  })

  it.each([0, 1, 2])('divides the partitions of a leader among its two successors, from start position %i', (start) => {
    const successions = placeReplicas(nodesOf(['', '', '']), 12, 3, start).map(([leader, first]) => `${leader} ${first}`)
    expect([...Map.groupBy(successions, String).values()].map(({ length }) => length)).toEqual([2, 2, 2, 2, 2, 2])
  })

  it('puts the replicas of a partition on as many racks as there are, and still spreads leaders within one', async () => {
    const racks = fc.array(fc.constantFrom('a', 'b', 'c', ''), { minLength: 1, maxLength: 10 })
    const cases = racks.chain((names) =>
      fc.tuple(fc.constant(names), fc.integer({ min: 1, max: names.length }), fc.integer({ min: 1, max: 40 }), fc.nat(100)),
    )
    await fc.assert(
      fc.property(cases, ([names, replicas, partitionCount, start]) => {
        const placed = placeReplicas(nodesOf(names), partitionCount, replicas, start)
        // A node without a rack counts as its own rack.
        const racksByNode = names.map((name, index) => name || index)
        for (const nodeIds of placed) {
          expect(new Set(nodeIds).size).toBe(replicas)
          expect(new Set(nodeIds.map((nodeId) => racksByNode[nodeId - 1])).size).toBe(Math.min(replicas, new Set(racksByNode).size))
        }
        expect(
          spread(
            placed.map(([leader]) => leader as number),
            names.length,
          ),
        ).toBeLessThanOrEqual(1)
      }),
    )
  })

  it('keeps replica counts within two across equally sized racks', async () => {
    const cases = fc
      .tuple(fc.integer({ min: 1, max: 4 }), fc.integer({ min: 1, max: 4 }))
      .chain(([rackCount, rackSize]) =>
        fc.tuple(
          fc.constant(rackCount),
          fc.constant(rackSize),
          fc.integer({ min: 1, max: rackCount * rackSize }),
          fc.integer({ min: 1, max: 60 }),
        ),
      )
    await fc.assert(
      fc.property(cases, ([rackCount, rackSize, replicas, partitionCount]) => {
        const nodes = nodesOf(Array.from({ length: rackCount * rackSize }, (_, index) => `rack${index % rackCount}`))
        expect(spread(placeReplicas(nodes, partitionCount, replicas, 0).flat(), nodes.length)).toBeLessThanOrEqual(2)
      }),
    )
  })

  it('does not depend on the order in which the nodes are given', () => {
    const nodes = nodesOf(['a', 'b', 'a', 'c', 'b'])
    expect(placeReplicas([...nodes].reverse(), 7, 3, 2)).toEqual(placeReplicas(nodes, 7, 3, 2))
  })

  it('starts on a different node for a different start position', () => {
    const nodes = nodesOf(['', '', ''])
    expect([0, 1, 2, 3].map((start) => placeReplicas(nodes, 1, 1, start)[0]?.[0])).toEqual([1, 2, 3, 1])
  })

  it('treats more replicas than nodes as a caller bug', () => {
    expect(() => placeReplicas(nodesOf(['']), 1, 2, 0)).toThrow('there are at least as many machines as replicas')
    expect(() => placeReplicas([], 1, 1, 0)).toThrow('there are at least as many machines as replicas')
  })
})
