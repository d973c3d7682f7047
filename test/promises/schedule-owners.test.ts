/** Schedule owners during and after a rolling upgrade from the last version without them. The nodes are real processes. */
import { expect, it } from 'vitest'
import { type AuthOptions, connect, type Tidemark } from '../../client/index.ts'
import { ClusterProcess } from '../../scripts/cluster-process.ts'
import { ROOT, usePlace } from '../faults/support.ts'
import { ADMIN, writeSecrets } from './features.ts'
import { extractVersion } from './history.ts'
import { outOfSync } from './stored-nodes.ts'

const place = usePlace()

/** Enough names that each node keeps some of the schedules. */
const NAMES = ['a', 'b', 'c', 'd', 'e', 'f', 'g', 'h']

it('older schedules keep running without an owner, are adopted after the upgrade, and do not stop an older node', async (context) => {
  const directory = await place.directory()
  const previous = extractVersion(context, 'version-1-extended', directory)
  const { adminPasswordFile, clusterSecretFile } = await writeSecrets(directory)
  const cluster = await ClusterProcess.prepare(directory, ['127.0.0.1', '127.0.0.1', '127.0.0.1'], {
    TIDEMARK_AUTH_MODE: 'required',
    TIDEMARK_AUTH_ADMIN_PASSWORD_FILE: adminPasswordFile,
    TIDEMARK_AUTH_CLUSTER_SECRET_FILE: clusterSecretFile,
  })
  place.after(() => cluster.stop('SIGKILL'))
  for (const node of cluster.nodes) node.sources = previous
  await Promise.all(cluster.nodes.map((node) => node.start()))
  const connectAs = async (auth: AuthOptions): Promise<Tidemark> => {
    const tm = await connect(cluster.addresses, { auth })
    place.after(() => tm.close())
    return tm
  }
  const root = await connectAs(ADMIN)
  const { admin } = root
  const restart = async (index: number, sources: string): Promise<void> => {
    const node = cluster.nodes[index] as (typeof cluster.nodes)[number]
    await node.stop()
    node.sources = sources
    await node.start()
    await expect.poll(() => outOfSync(root)).toEqual([])
    await admin.cluster.electLeaders([])
  }
  const expectAllRun = async (): Promise<void> => {
    const sinceMs = Date.now()
    await expect.poll(async () => (await admin.schedules.list()).filter(({ last = 0 }) => last <= sinceMs)).toEqual([])
  }
  const owners = async (): Promise<unknown[]> => [...new Set((await admin.schedules.list()).map(({ owner }) => owner))]
  const options = { cron: '* * * * * *', to: 'ticks', value: 'x' }
  await admin.createTopic('ticks', { partitions: 1, replicas: 3 })
  await admin.rules.add([{ user: 'outsider', operation: 'write', topic: 'other' }])
  const token = await admin.users.createToken('outsider', 'test')
  for (const name of NAMES) await admin.schedules.create(name, options)

  await restart(0, ROOT)
  const atNewNode = async (authorization: string, name: string, action: string): Promise<string> => {
    const headers = { authorization, 'content-type': 'application/json' }
    const url = `http://${cluster.addresses[0]}/tidemark.v1.Schedules/ChangeSchedule`
    return (await fetch(url, { method: 'POST', headers, body: JSON.stringify({ name, action: `SCHEDULE_ACTION_${action}` }) })).text()
  }
  for (const name of NAMES) {
    await admin.schedules.create(`${name}-during`, options)
    expect(await atNewNode(`Bearer ${token}`, name, 'DELETE')).toContain('may not write the topic of schedule')
    expect(await atNewNode(`Basic ${btoa(`${ADMIN.user}:${ADMIN.password}`)}`, name, 'ADOPT')).toContain('UPGRADE_REQUIRED')
  }
  await restart(1, ROOT)
  await restart(2, ROOT)
  await expectAllRun()
  expect(await owners()).toEqual([undefined])

  for (const { name } of await admin.schedules.list()) await admin.schedules.adopt(name)
  await expectAllRun()
  expect(await owners()).toEqual([`User:${ADMIN.user}`])

  await restart(2, previous)
  await expectAllRun()
})
