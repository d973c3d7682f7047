/** How the throttle of a reassignment is stored, changed and removed. */
import { expect, it } from 'vitest'
import { alterNodes } from '../../controller/metadata/alter-nodes.ts'
import { drainReplicas } from '../../controller/metadata/balancing.ts'
import { versionWithLevel } from '../../controller/metadata/feature-levels.ts'
import type { MetadataImage } from '../../controller/metadata/image.ts'
import { fenceNodes } from '../../controller/metadata/node-states.ts'
import { listReassignments, reassign } from '../../controller/metadata/reassign.ts'
import { imageFromSnapshot, imageToSnapshot } from '../../controller/metadata/snapshot.ts'
import { createTopics } from '../../controller/metadata/topics.ts'
import type { AlterNode } from '../../controller/requests/requests.ts'
import { MetadataSnapshot } from '../../protocol/gen/tidemark/v1/metadata.ts'
import { clusterOf, commit, createContext, enter } from './fixtures.ts'

const CURRENT = { version: versionWithLevel('0.1.0') }

/** `orders` is on node 1, and node 2 is empty. */
function twoNodes(): MetadataImage {
  const one = enter(clusterOf(0), 1, CURRENT)
  const request = { topics: [{ name: 'orders', partitions: 1, replicas: 1, configs: {} }], validateOnly: false }
  return enter(commit(one, createTopics(one, request, createContext())), 2, CURRENT)
}

function decideMove(image: MetadataImage, replicas: number[], throttleBytesPerSecond?: number) {
  return reassign(image, { partitions: [{ topic: 'orders', partition: 0, replicas, throttleBytesPerSecond }] })
}

function move(image: MetadataImage, replicas: number[], throttle?: number): MetadataImage {
  return commit(image, decideMove(image, replicas, throttle))
}

function alter(image: MetadataImage, action: AlterNode['action'], throttleBytesPerSecond?: number): MetadataImage {
  const altered = commit(image, alterNodes(image, { nodes: [{ nodeId: 1, action, throttleBytesPerSecond }] }))
  return commit(altered, { records: drainReplicas(altered) })
}

function rates(image: MetadataImage): (number | undefined)[] {
  return listReassignments(image).partitions.map(({ throttleBytesPerSecond }) => throttleBytesPerSecond)
}

it('a repeated reassignment keeps, changes or removes its throttle, and a cancelled one leaves no throttle', () => {
  const moving = move(twoNodes(), [2], 1000)
  expect([undefined, 5, 0].map((throttle) => rates(move(moving, [2], throttle)))).toEqual([[1000], [5], [undefined]])
  expect(rates(move(move(moving, []), [2]))).toEqual([undefined])
})

it('a repeated drain keeps, changes or removes its throttle, and undrain ends it', () => {
  const draining = alter(twoNodes(), 'drain', 1000)
  expect([undefined, 5, 0].map((throttle) => rates(alter(draining, 'drain', throttle)))).toEqual([[1000], [5], [undefined]])
  expect(alter(draining, 'undrain').nodes.get(1)?.moveThrottle).toBeUndefined()
})

it.each([
  ['a move', () => move(twoNodes(), [2], 1000)],
  ['a drain', () => alter(twoNodes(), 'drain', 1000)],
])('the throttle of %s survives a node restart and a snapshot', (_name, begin) => {
  const before = begin()
  const restarted = enter(commit(before, { records: fenceNodes(before, [1]) }), 1, CURRENT)
  const stored = MetadataSnapshot.encode(imageToSnapshot(restarted)).finish()
  expect(rates(imageFromSnapshot(MetadataSnapshot.decode(stored)))).toEqual([1000])
})
