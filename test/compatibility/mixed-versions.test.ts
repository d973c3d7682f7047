/** Feature levels in a cluster that runs this version and a simulated next one, as real processes. */
import { execFile } from 'node:child_process'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { expect, it } from 'vitest'
import type { Tidemark } from '../../client/index.ts'
import { FEATURE_LEVEL } from '../../controller/metadata/feature-levels.ts'
import { VERSION } from '../../protocol/version.ts'
import type { NodeProcess } from '../support/node-process.ts'
import { makeNextVersion, NEXT_LEVEL, raiseLevel } from '../faults/next-version.ts'
import { refusal, ROOT, usePlace } from '../faults/support.ts'

const place = usePlace()

async function startNode(directory: string, nodeId: number, sources: string, controller?: NodeProcess): Promise<NodeProcess> {
  const settings = controller === undefined ? [] : ['--set', `join=${controller.address}`, '--set', 'roles=broker']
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
  expect(await levelsOf(tm)).toEqual({ cluster: 8, nodes: [NEXT_LEVEL, FEATURE_LEVEL] })
  const status = ['cluster', 'status', '--bootstrap', controller.address]
  const { stdout, stderr } = await promisify(execFile)(process.execPath, [join(ROOT, 'cli/tidemark.mjs'), ...status])
  expect(stderr).toContain(', feature level 8')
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
