/** No id names two schemas: through concurrent registration, killed nodes, deletion, compaction and restores. */
import { join } from 'node:path'
import { pathToFileURL } from 'node:url'
import { expect, it } from 'vitest'
import { SCHEMAS_TOPIC } from '../../../protocol/naming/internal-topics.ts'
import { usePlace } from '../../faults/support.ts'
import { outOfSync } from '../../compatibility/stored-nodes.ts'
import { avroRecord, TestRegistry } from '../../support/registry.ts'
import { AS_ADMIN } from '../auth/auth-support.ts'
import { times } from '../jobs/job-support.ts'
import { type SecuredProcesses, startSecuredProcesses } from '../secured-processes.ts'
import { defaultNodeConfig } from '../../../broker/config/config.ts'
import { eventually, OPEN_NODE } from '../topologies.ts'

const COMPACTING = join(import.meta.dirname, '../archive/consistency/compacting-node.ts')
const place = usePlace()
const through = ({ nodes }: SecuredProcesses, at: number) => new TestRegistry(`https://${nodes[at % 3]?.address}`, AS_ADMIN)

it('keeps every id on three secured node processes', { timeout: 300_000 }, async () => {
  const settings = {
    TIDEMARK_ARCHIVE_URL: pathToFileURL(await place.directory()).href,
    TIDEMARK_ARCHIVE_EVERY: '1h',
    TIDEMARK_COMPACTION_CHECK: '300ms',
  }
  const names = new Map<number, string>()
  const register = async (registry: TestRegistry, name: string): Promise<number> => {
    const id = await registry.register(name, avroRecord(name))
    expect(names.get(id) ?? name, `id ${id}`).toBe(name)
    names.set(id, name)
    return id
  }
  const original = await startSecuredProcesses(settings, COMPACTING)
  const { admin } = original.tm
  await through(original, 0).ok('PUT /config', { compatibility: 'NONE' })
  const killLeader = async (round: number): Promise<void> => {
    const at = Number((await admin.describeTopic(SCHEMAS_TOPIC)).partitions[0]?.leader) - 1
    const leader = original.nodes[at]
    // Each schema is registered through both other nodes. No request is retried, so they must hide the failover.
    const caller = async (number: number): Promise<void> => {
      for (const step of [0, 1, 2, 3]) {
        await register(through(original, at + 1 + (number % 2)), `S${round}_${number >> 1}_${step}`)
        if (number === 0 && step === 1) await leader?.stop('SIGKILL')
      }
    }
    await Promise.all(times(12, caller))
    leader?.launch()
    await leader?.untilReady()
    await eventually(async () => expect(await outOfSync(original.tm)).toEqual([]))
    // The leadership returns to the restarted node. A deletion during that change would have an unknown outcome.
    await eventually(async () => {
      const [partition] = (await admin.describeTopic(SCHEMAS_TOPIC)).partitions
      expect(partition?.leader).toBe(partition?.replicas[0])
    })
  }
  await killLeader(0)
  const registry = through(original, 0)
  await register(registry, 'Erased')
  await registry.erase('Erased')
  await registry.ok('PUT /config', { compatibility: 'FULL' })
  await eventually(async () => {
    const records = await Array.fromAsync(original.tm.consumer(SCHEMAS_TOPIC, { start: 'earliest', end: 'now' }))
    expect(records.filter(({ value }) => /Erased|NONE/.test(String(value)))).toEqual([])
  })
  await killLeader(1)
  const contents: { id: number; subject: string }[] = await registry.ok('GET /schemas')
  expect(contents).toHaveLength(48)
  expect(new Map(contents.map(({ id, subject }) => [id, subject]))).toEqual(new Map([...names].filter(([, name]) => name !== 'Erased')))
  await admin.archive.createPoint()
  const lostId = await register(registry, 'Lost')
  await Promise.all(original.nodes.map((node) => node.stop('SIGKILL')))

  const restored = await startSecuredProcesses(settings)
  await restored.tm.admin.archive.restoreCluster()
  const next = through(restored, 1)
  expect(await next.ok('GET /schemas')).toEqual(contents)
  expect(await next.ok('GET /config')).toEqual({ compatibilityLevel: 'FULL' })
  expect(await register(next, 'New')).toBeGreaterThan(lostId)
  await next.ok('PUT /mode/Lost', { mode: 'IMPORT' })
  expect(await next.register('Lost', { ...avroRecord('Lost'), id: lostId })).toBe(lostId)
})

it('skips ids if the archive has no registry, and refuses a cluster that has its own schemas', async () => {
  const archive = { ...defaultNodeConfig({}).archive, url: pathToFileURL(await place.directory()).href }
  const deploy = () => OPEN_NODE.deploy({ settings: { archive }, onDisk: true })
  const original = await deploy()
  await original.createTopic('orders', { partitions: 1 })
  await original.tm.admin.archive.createPoint()
  const { clusterId: cluster } = await original.tm.admin.describeCluster()
  const [empty, used] = [await deploy(), await deploy()]
  await empty.tm.admin.archive.restoreCluster({ cluster })
  expect(await new TestRegistry(empty.url('')).register('a', avroRecord('A'))).toBeGreaterThan(1_000_000)
  await new TestRegistry(used.url('')).register('a', avroRecord('A'))
  await expect(used.tm.admin.archive.restoreCluster({ cluster })).rejects.toThrow('schemas of its own')
  // The nodes write to the archive until they stop.
  await Promise.all([original, empty, used].map(({ entry }) => entry.stop()))
})
