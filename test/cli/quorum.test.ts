/** What `tidemark quorum recover` predicts for the survivor's partitions. */
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { usePlace } from '../faults/support.ts'
import { outOfSync } from '../compatibility/stored-nodes.ts'
import { ClusterProcess } from '../support/cluster-process.ts'
import { runCli } from './support.ts'

const place = usePlace()

it('does not advise an unclean election for replicas that left the ISR only in an uncommitted shutdown', async () => {
  const directory = await place.directory()
  const cluster = await ClusterProcess.prepare(directory, ['127.0.0.1', '127.0.0.1', '127.0.0.1'], {})
  place.after(() => cluster.stop('SIGKILL'))
  await Promise.all(cluster.nodes.map((node) => node.start()))
  const tm = await place.connect(cluster.addresses)
  await tm.admin.createTopic('orders', { partitions: 3, replicas: 3 })
  await expect.poll(() => outOfSync(tm)).toEqual([])
  const { controllerId } = await tm.admin.describeCluster()
  await Promise.all(cluster.nodes.filter((_, at) => at + 1 !== controllerId).map((node) => node.stop('SIGKILL')))
  await cluster.nodes.find((_, at) => at + 1 === controllerId)?.stop()
  const { stderr } = await runCli(['quorum', 'recover', `${controllerId}`, '--data-dir', join(directory, `node-${controllerId}`)])
  expect(stderr).toContain('will be removed from the quorum')
  expect(stderr).not.toContain('--unclean')
})
