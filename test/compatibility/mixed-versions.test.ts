/** Feature levels in clusters that run two versions, as real processes. */
import { execFile } from 'node:child_process'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { expect, it } from 'vitest'
import type { Tidemark } from '../../client/index.ts'
import { FEATURE_LEVEL } from '../../controller/metadata/feature-levels.ts'
import { VERSION } from '../../protocol/version.ts'
import { MachineProcess } from '../support/machine-process.ts'
import type { NodeProcess } from '../support/node-process.ts'
import { makeNextVersion, NEXT_LEVEL, raiseLevel } from '../faults/next-version.ts'
import { refusal, ROOT, usePlace, valuesIn } from '../faults/support.ts'
import { reservePorts } from '../support/ports.ts'
import { extractVersion } from './history.ts'

const place = usePlace()

async function startNode(directory: string, nodeId: number, sources: string, controller?: NodeProcess): Promise<NodeProcess> {
  const settings =
    controller === undefined ? ['--set', 'push.allow=127.0.0.1'] : ['--set', `join=${controller.address}`, '--set', 'roles=broker']
  const node = await place.node(join(directory, `node-${nodeId}`), ['--node-id', `${nodeId}`, ...settings])
  node.sources = sources
  await node.start()
  return node
}

async function upgrade(node: NodeProcess, sources: string): Promise<void> {
  await node.stop()
  node.sources = sources
  await node.start()
}

async function levelsOf({ admin }: Tidemark): Promise<object> {
  const { featureLevel, nodes } = await admin.describeCluster()
  return { cluster: featureLevel, nodes: nodes.map((node) => node.featureLevel) }
}

it('refuses a feature of the next version until all nodes are upgraded, and this version after its first use', async () => {
  const directory = await place.directory()
  const next = await makeNextVersion(directory)
  const controller = await startNode(directory, 1, next)
  const broker = await startNode(directory, 2, ROOT, controller)
  const tm = await place.connect(controller.address)
  expect(await levelsOf(tm)).toEqual({ cluster: 1, nodes: [NEXT_LEVEL, FEATURE_LEVEL] })
  const status = ['cluster', 'status', '--bootstrap', controller.address]
  const { stdout, stderr } = await promisify(execFile)(process.execPath, [join(ROOT, 'cli/tidemark.mjs'), ...status])
  expect(stderr).toContain(', feature level 1')
  expect(
    stdout
      .trim()
      .split('\n')
      .map((line) => line.trim().split(/\s+/).slice(-2)),
  ).toEqual([
    ['version', 'level'],
    [VERSION, `${NEXT_LEVEL}`],
    [VERSION, `${FEATURE_LEVEL}`],
  ])

  const refused = { code: 'UPGRADE_REQUIRED', message: expect.stringContaining(`upgrade or remove node 2 (${broker.address})`) }
  await expect(raiseLevel(controller.address)).rejects.toMatchObject(refused)
  expect(broker.isRunning).toBe(true)
  await broker.stop()
  await expect(raiseLevel(controller.address)).rejects.toMatchObject(refused)

  await upgrade(broker, next)
  await raiseLevel(controller.address)
  expect(await levelsOf(tm)).toEqual({ cluster: NEXT_LEVEL, nodes: [NEXT_LEVEL, NEXT_LEVEL] })
  await broker.stop()
  broker.sources = ROOT
  expect(await refusal(broker)).toContain(`feature level ${NEXT_LEVEL}`)
  await upgrade(broker, next)
})

it('refuses features that would stop a node of version-1, and allows them once it is upgraded', async (context) => {
  const directory = await place.directory()
  const first = extractVersion(context, 'version-1')
  const controller = await startNode(directory, 1, ROOT)
  const broker = await startNode(directory, 2, first, controller)
  const tm = await place.connect(controller.address)
  const { admin } = tm
  await admin.createTopic('orders', { partitions: 1, replicas: 2, configs: { 'min.insync.replicas': '2' } })
  const changes = [
    () => admin.users.setPassword('app', 'a long enough password'),
    () => admin.users.createToken('app', 'ci'),
    () => admin.rules.add([{ user: 'app', operation: 'read', topic: 'orders' }]),
    () => admin.quotas.set({ user: 'app' }, { produce: '1MiB' }),
    () => admin.groups.pause('billing'),
    // The topic stays empty, so nothing is sent to the URL.
    () => admin.push.create('hooks', { topic: 'events', start: 'earliest', url: `http://${controller.address}/hooks` }),
  ]
  await admin.createTopic('events', { partitions: 1, replicas: 1 })
  const refused = { code: 'UPGRADE_REQUIRED', message: expect.stringContaining(`upgrade or remove node 2 (${broker.address})`) }
  const response = await fetch(`http://${controller.address}/tidemark.v1.Access/CreateToken`, {
    method: 'POST',
    headers: { 'content-type': 'application/json' },
    body: JSON.stringify({ user: 'app', name: 'ci' }),
  })
  expect(await response.json()).toMatchObject({ code: 'failed_precondition', message: refused.message })
  // The library sends its requests to any running node, and the old one does not implement them.
  await broker.stop()
  for (const change of changes) await expect(change()).rejects.toMatchObject(refused)
  await broker.start()
  // Needs both replicas, so the old node is working.
  await expect.poll(async () => (await admin.describeTopic('orders')).partitions[0]?.isr).toHaveLength(2)
  await tm.producer().send('orders', { value: 'kept' })

  await upgrade(broker, ROOT)
  for (const change of changes) await change()
  expect(await valuesIn(tm, 'orders')).toEqual(['kept'])
})

it('admits the additional nodes of --cores only after a controller of version 0.2.0 is upgraded', async (context) => {
  const directory = await place.directory()
  const controller = await startNode(directory, 1, extractVersion(context, 'version-0.2.0'))
  const flags = ['--node-id', '2', '--cores', '4', '--set', `join=${controller.address}`, '--set', 'roles=broker']
  const machine = new MachineProcess(await reservePorts(2), join(directory, 'node-2'), flags)
  context.onTestFinished(() => machine.stop('SIGKILL'))
  await machine.start()
  await expect.poll(() => machine.stderr).toContain('UPGRADE_REQUIRED')
  const health = await (await fetch(`http://${machine.address}/healthz`)).json()
  expect(health).toMatchObject({ status: 'healthy', warnings: [{ code: 'MACHINE_AWAITS_UPGRADE' }] })
  await upgrade(controller, ROOT)
  const tm = await place.connect(controller.address)
  await expect.poll(() => levelsOf(tm)).toEqual({ cluster: 7, nodes: [FEATURE_LEVEL, FEATURE_LEVEL, FEATURE_LEVEL] })
})
