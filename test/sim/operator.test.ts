/** The simulated operator must not create configurations in which the injected faults would legitimately lose data. */
import { expect, it } from 'vitest'
import { streamOf } from '../support/random.ts'
import { SimCluster } from './cluster.ts'
import { Operator } from './operator.ts'

it('creates no topic with min.insync.replicas=1 in runs that may lose a disk', async () => {
  const cluster = new SimCluster({ seed: 1 })
  await cluster.begin()
  await cluster.run(cluster.openClient().tm.admin.createTopic('orders', { replicas: 3 }))
  new Operator(cluster, streamOf(cluster.seed, 'operator'), ['orders']).start()
  const ofTwo = () => [...cluster.image.topics.values()].find(({ partitions }) => partitions[0]?.replicas.length === 2)
  expect(await cluster.until(() => ofTwo() !== undefined, 60_000)).toBe(true)
  expect(ofTwo()?.config.minInsyncReplicas).toBe(2)
})
