/** Follows the scaling and volume replacement steps of docs/operations/kubernetes.md, with processes instead of pods. */
import { randomBytes } from 'node:crypto'
import { readFileSync, rmSync } from 'node:fs'
import { expect, it, onTestFinished } from 'vitest'
import { load } from 'js-yaml'
import { connect } from '../../client/index.ts'
import { documented, Workspace } from './deploy-files.ts'
import { CONFIG_MAP, Pods } from './deploy-pods.ts'

it('adds a fourth pod, holds its startup probe during replication, removes it, and replaces the volume of a controller', async () => {
  const workspace = new Workspace()
  const pods = await Pods.prepare(workspace)
  onTestFinished(async () => {
    await pods.close()
    rmSync(workspace.directory, { recursive: true, force: true })
  })
  pods.start(1, 2, 3)
  await pods.untilReady(1, 2, 3)
  const read = (name: string): string => readFileSync(workspace.path('certs', name), 'utf8')
  const auth = { user: 'admin', password: read('admin.password').trim() }
  await using tm = await connect(`127.0.0.1:${pods.portOf(1)}`, { tls: { ca: read('ca.pem') }, auth })
  await tm.admin.createTopic('orders', { partitions: 1 })
  const producer = tm.producer()
  for (let count = 0; count < 20; count++) await producer.send('orders', { value: randomBytes(500_000) })

  pods.start(4)
  await pods.untilReady(4)
  expect((await tm.admin.describeCluster()).nodes.find(({ nodeId }) => nodeId === 4)?.roles).toEqual(['broker'])

  // The throttle keeps the added replica out of the ISR.
  await tm.admin.cluster.reassign('orders', 0, [1, 2, 3, 4], { throttle: '1KiB' })
  await expect.poll(async () => (await pods.startupProbe(4)).code).toBe(10)
  for (const ordinal of [1, 2, 3, 4]) expect(await pods.httpProbe(ordinal, 'readinessProbe')).toBe(200)
  await tm.admin.cluster.reassign('orders', 0, [1, 2, 3], { throttle: '1GiB' })

  await pods.admin('admin cluster drain 4 --wait 30m --yes')
  expect(await pods.stop(4)).toBe(0)
  await pods.admin('admin cluster remove-node 4 --yes')

  await pods.stop(3, 'SIGKILL')
  rmSync(workspace.path('data-3'), { recursive: true })
  const { TIDEMARK_VOTERS: _voters, ...others } = CONFIG_MAP
  pods.configMap = { ...others, ...(load(documented('Replace a lost volume')) as object) }
  pods.start(3)
  await pods.untilReady(3)
  expect((await tm.admin.describeTopic('orders')).partitions[0]?.isr).toHaveLength(3)
  expect(await Array.fromAsync(tm.consumer('orders', { start: 'earliest', end: 'now' }), ({ offset }) => offset)).toHaveLength(20)
})
