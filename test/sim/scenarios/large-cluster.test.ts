/** A smaller run of `test/sim/large/main.ts`. */
import { expect, it } from 'vitest'
import { LargeCluster } from '../large/cluster.ts'
import { PHASES } from '../large/phases.ts'

it('a large cluster takes restore points while topics are created, a node is drained and a rack is lost', async () => {
  const cluster = new LargeCluster()
  for (const phase of Object.values(PHASES)) await phase(cluster, { nodes: 48, partitions: 14_000 })
  expect(cluster.image.partitionCount).toBeGreaterThan(14_000)
})
