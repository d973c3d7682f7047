/** The features of level 2 during a rolling upgrade from the last version without them, and after a downgrade. The nodes are real processes. */
import { expect, it } from 'vitest'
import { type AuthOptions, connect, type Tidemark } from '../../client/index.ts'
import { ClusterProcess } from '../support/cluster-process.ts'
import { ROOT, usePlace } from '../faults/support.ts'
import { ADMIN, writeSecrets } from './features.ts'
import { extractVersion } from './history.ts'
import { outOfSync } from './stored-nodes.ts'

const place = usePlace()

/** Enough names that each node keeps some of the schedules. */
const NAMES = ['a', 'b', 'c', 'd', 'e', 'f', 'g', 'h']

const QUEUE = { topic: 'jobs', group: 'workers' }
const HOLD = { set: { 'retention.hold.unfinished': 'true' } }
const BLOCKED_COUNT = 60

/** Works in key order until `isDone`. Resolves with the values of the jobs that succeeded. */
async function work(tm: Tidemark, failingKey: string, isDone: (values: Set<string>) => boolean): Promise<Set<string>> {
  const stop = new AbortController()
  const values = new Set<string>()
  await tm.queue(QUEUE.topic, { group: QUEUE.group }).work(
    ({ key, value }) => {
      if (String(key) === failingKey) throw new Error('blocked')
      if (isDone(values.add(String(value)))) stop.abort()
    },
    { ordering: 'key', concurrency: 2, retry: { backoff: '1h' }, signal: stop.signal },
  )
  return values
}

it('new features wait for the last node, older schedules are adopted, and a downgrade loses no schedule and no job', async (context) => {
  const directory = await place.directory()
  const previous = extractVersion(context, 'version-1-extended')
  const { adminPasswordFile, clusterSecretFile } = await writeSecrets(directory)
  const cluster = await ClusterProcess.prepare(directory, ['127.0.0.1', '127.0.0.1', '127.0.0.1'], {
    TIDEMARK_QUEUES_UNFINISHED: '20',
    TIDEMARK_QUEUES_STATE_PARTITIONS: '1',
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
    await admin.cluster.electLeaders('all')
  }
  const expectAllRun = async (): Promise<void> => {
    const sinceMs = Date.now()
    await expect.poll(async () => (await admin.schedules.list()).filter(({ last = 0 }) => last <= sinceMs)).toEqual([])
  }
  const owners = async (): Promise<unknown[]> => [...new Set((await admin.schedules.list()).map(({ owner }) => owner))]
  const options = { cron: '* * * * * *', to: 'ticks', value: 'x' }
  await admin.createTopic('ticks', { partitions: 1, replicas: 3 })
  await admin.createTopic(QUEUE.topic, { partitions: 1, replicas: 3 })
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
  const calls = {
    'Queues/ResetQueue': { ...QUEUE, earliest: true },
    'Queues/DeleteQueue': QUEUE,
    'DeadLetters/ListDeadLetters': QUEUE,
    'Schedules/CountDelayedRecords': {},
  }
  for (const [call, body] of Object.entries(calls)) {
    const headers = { authorization: `Basic ${btoa(`${ADMIN.user}:${ADMIN.password}`)}`, 'content-type': 'application/json' }
    const response = await fetch(`http://${cluster.addresses[0]}/tidemark.v1.${call}`, {
      method: 'POST',
      headers,
      body: JSON.stringify(body),
    })
    expect(await response.text(), call).toContain('UPGRADE_REQUIRED')
  }
  // Which error it is depends on the version of the active controller.
  await expect(admin.alterConfigs(QUEUE.topic, HOLD)).rejects.toThrow('retention.hold.unfinished')
  await restart(1, ROOT)
  await restart(2, ROOT)
  await expectAllRun()
  expect(await owners()).toEqual([undefined])

  for (const { name } of await admin.schedules.list()) await admin.schedules.adopt(name)
  await expectAllRun()
  expect(await owners()).toEqual([`User:${ADMIN.user}`])

  await admin.alterConfigs(QUEUE.topic, HOLD)
  const blocked = Array.from({ length: BLOCKED_COUNT }, (_, at) => ({ key: 'blocked', value: `${at}` }))
  await root.producer().send(QUEUE.topic, [...blocked, { key: 'other', value: 'other' }])
  expect(await work(root, 'blocked', () => true)).toEqual(new Set(['other']))

  await restart(2, previous)
  await expectAllRun()
  await restart(1, previous)
  await restart(0, previous)
  await expect.poll(() => admin.queues.describe(QUEUE)).toHaveLength(1)
  await admin.queues.retryNow(QUEUE)
  const done = await work(root, '', (values) => values.has(`${BLOCKED_COUNT - 1}`))
  expect(blocked.filter(({ value }) => !done.has(value))).toEqual([])
})
