import { expect, it } from 'vitest'
import { rackWarnings } from '../../cli/cluster/rack-warnings.ts'
import type { TopicDescription } from '../../client/index.ts'

/** Each character is the rack of one node. An upper-case letter is a controller, and a space is a node without a rack. */
function nodesOf(racks: string) {
  return racks.split('').map((rack, index) => ({
    nodeId: index + 1,
    rack: rack.trim().toLowerCase(),
    roles: /[A-Z]/.test(rack) ? ['broker', 'controller'] : ['broker'],
  }))
}

function orders(...assignments: number[][]): TopicDescription[] {
  return [
    { name: 'orders', partitions: assignments.map((replicas, partition) => ({ partition, replicas })) } as unknown as TopicDescription,
  ]
}

it('reports nothing without racks, or if replicas and controllers are spread', () => {
  expect(rackWarnings(nodesOf('   '), orders([1, 2, 3]), [])).toEqual([])
  expect(rackWarnings(nodesOf('ABCabc'), orders([1, 5, 3]), [])).toEqual([])
  expect(rackWarnings(nodesOf('AABBC'), [], [])).toEqual([])
})

it('counts the partitions with several replicas in one rack, and names the first five', () => {
  expect(rackWarnings(nodesOf('Aab'), orders([1, 3], ...Array.from({ length: 7 }, () => [1, 2, 3])), [])).toEqual([
    expect.stringMatching(/^7 partitions have .*\(orders-1, .*orders-5 and 2 more\).*\[REPLICAS_SHARE_RACK\]$/),
  ])
})

it('ignores a replica that is moving within its rack', () => {
  expect(rackWarnings(nodesOf('ABCa'), orders([4, 2, 3, 1]), [{ topic: 'orders', partition: 0, removing: [1] }])).toEqual([])
})

it('reports a rack whose failure stops the quorum', () => {
  expect(rackWarnings(nodesOf('AABBCC'), [], [])).toEqual([])
  expect(rackWarnings(nodesOf('AABc'), [], [])).toEqual([
    expect.stringMatching(/^rack a has 2 of the 3 controllers.*CONTROLLERS_SHARE_RACK/),
  ])
})

it('reports a node without a rack', () => {
  expect(rackWarnings(nodesOf('ABC '), orders([1, 2, 4]), [])).toEqual([expect.stringMatching(/^node 4 has no rack.*RACK_MISSING/)])
})
