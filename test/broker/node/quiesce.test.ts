import { expect, it, vi } from 'vitest'
import type { Broker } from '../../../broker/broker.ts'
import { quiesce } from '../../../broker/node/quiesce.ts'
import { clusterOf } from '../../controller/fixtures.ts'

it.each([
  ['is on another machine', {}, 0],
  ['is on the same machine', { firstNodeId: 1 }, 1],
  ['is fenced', { fenced: true }, 1],
  ['is shutting down', { shuttingDown: true }, 1],
])('stops serving early only on the last machine: the other node %s', async (_, change, count) => {
  const image = clusterOf(2)
  const nodes = new Map([...image.nodes].map(([nodeId, node]) => [nodeId, nodeId === 1 ? node : { ...node, ...change }]))
  const stopServing = vi.fn<() => void>()
  const broker = { config: { nodeId: 1 }, view: { image: { ...image, nodes } }, partitions: { all: () => [] }, stopServing }
  await quiesce(broker as unknown as Broker, 'stop-serving', 0)
  expect(stopServing).toHaveBeenCalledTimes(count)
})
