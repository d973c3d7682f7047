/** A restart of the whole cluster with a damaged disk, as clients and operators see it. */
import { mkdtemp, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, it, onTestFinished } from 'vitest'
import { runCli } from '../../cli/support.ts'
import { readWhole } from '../../log/support.ts'
import { isrOf, numbers, send, type TestNode, valuesIn } from '../cluster-support.ts'
import { Deployment, eventually } from '../topologies.ts'

const PARTITION = '/tidemark/topics/orders-0'

const textOf = async (cluster: Deployment, path: string): Promise<string> => (await cluster.fetch(path)).text()
const untilReplicated = ({ tm }: Deployment) => eventually(async () => expect(await isrOf(tm, 'orders')).toEqual([3]))

async function withRecords(cluster: Deployment): Promise<Deployment> {
  await cluster.createTopic('orders', { partitions: 1 })
  await send(cluster.tm, 'orders', 0, 50)
  return cluster
}

it("three secured nodes replicate the leader's missing partition directory again", async () => {
  const cluster = await withRecords(await Deployment.secured({ failover: true }))
  const leader = await cluster.leaderOf('orders')
  await cluster.entry.stop()
  await Promise.all(cluster.nodes.map((node) => node.stop()))
  await leader.files.removeTree(PARTITION)
  await Promise.all([cluster.start(leader), cluster.start(cluster.entry)])
  await cluster.start(cluster.nodes.find(({ running }) => running === undefined) as TestNode)
  await untilReplicated(cluster)
  expect(await valuesIn(cluster.tm, 'orders')).toEqual(numbers(50))
})

it('a single node reports a missing partition directory', async () => {
  const cluster = await withRecords(await Deployment.open())
  await cluster.restart(() => cluster.entry.files.removeTree(PARTITION))
  expect(await textOf(cluster, '/healthz')).toMatch(/RECORDS_LOST.*orders-0 \(from offset 0 on\)/)
  expect(await textOf(cluster, '/metrics')).toMatch(/^tidemark_partitions_with_lost_records\S* 1$/m)
})

it('records that two of three disks have lost are salvaged, exported and produced again', async () => {
  const cluster = await withRecords(await Deployment.secured({ failover: true }))
  const { tm, entry, nodes } = cluster
  await untilReplicated(cluster)
  const aborted = tm.transaction(
    async (tx) => {
      await tx.send('orders', { value: 'aborted' })
      await eventually(async () =>
        expect(await textOf(cluster, '/topics/orders/records?uncommitted=true&from=earliest')).toContain('aborted'),
      )
      throw new Error('rolled back')
    },
    { bufferBytes: 1 },
  )
  await expect(aborted).rejects.toThrow('rolled back')
  await tm.transaction((tx) => tx.send('orders', { value: '50' }))
  await eventually(async () => expect(await valuesIn(tm, 'orders')).toEqual(numbers(51)))
  await entry.stop()
  const others = nodes.slice(1)
  await Promise.all(others.map((node) => node.stop()))
  for (const { files } of others) await Promise.all([files.removeTree(PARTITION), files.remove('/tidemark/replicas.json')])
  await Promise.all(others.map((node) => cluster.start(node)))
  await eventually(async () => expect(await isrOf(tm, 'orders')).toEqual([2]))
  await cluster.start(entry)
  await untilReplicated(cluster)

  const [path = ''] = /\/tidemark\/salvaged\/\S+\.log/.exec(await textOf(cluster, '/healthz')) ?? []
  expect(await textOf(cluster, '/metrics')).toMatch(/^tidemark_salvaged_files\S* 1$/m)
  const directory = await mkdtemp(join(tmpdir(), 'tidemark-salvaged-'))
  onTestFinished(() => rm(directory, { recursive: true }))
  const file = join(directory, 'orders.log')
  await writeFile(file, await readWhole(entry.files, path))
  const { code, stdout: body, stderr } = await runCli(['log', 'export', file])
  expect([code, stderr]).toEqual([0, expect.stringContaining('Omitted 1 record of transactions')])
  await cluster.fetch('/topics/orders/records', { method: 'POST', headers: { 'content-type': 'application/x-ndjson' }, body })
  expect(await valuesIn(tm, 'orders')).toEqual(numbers(51))
  expect((await runCli(['log', 'export', file, '--uncommitted'])).stdout).toContain('"aborted"')
})
