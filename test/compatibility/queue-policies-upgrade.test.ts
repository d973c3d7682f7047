/** Queue filters, limits and `ordering: 'latest'` fail clearly while a cluster has a node of an earlier version. */
import { join } from 'node:path'
import { expect, it, type TestContext } from 'vitest'
import { RateLimited, type Tidemark } from '../../client/index.ts'
import { usePlace } from '../faults/support.ts'
import { extractVersion } from './history.ts'

const place = usePlace()

/** Calls `check` with a topic that the older node leads, and with one that the current node leads. */
async function onBothLeaders(
  context: TestContext,
  version: 'level-3' | 'version-0.2.0',
  check: (tm: Tidemark, topic: string) => Promise<void>,
) {
  const directory = await place.directory()
  const old = await place.node(join(directory, 'old'), ['--node-id', '1'])
  old.sources = extractVersion(context, version)
  await old.start()
  const current = await place.node(join(directory, 'current'), ['--node-id', '2', '--set', `join=${old.address}`, '--set', 'roles=broker'])
  await current.start()
  const tm = await place.connect(old.address)
  const leaders: unknown[] = []
  for (const topic of ['first', 'second']) {
    await tm.admin.createTopic(topic, { partitions: 1, replicas: 1 })
    leaders.push((await tm.admin.describeTopic(topic)).partitions[0]?.leader)
    await tm.producer().send(topic, { key: 'k', value: 'v' })
    await check(tm, topic)
  }
  expect(new Set(leaders)).toEqual(new Set([1, 2]))
}

it('a worker with a policy gets no jobs from an older leader, or from a new one beside it', (context) =>
  onBothLeaders(context, 'level-3', async (tm, topic) => {
    const queue = tm.queue(topic, { group: 'g' })
    for (const jobs of [
      tm.queue(topic, { group: 'g', filter: 'key=other' }).receive(),
      queue.receive({ ordering: 'latest' }),
      queue.receive({ limits: { perKey: 1 } }),
      queue.receive({ limits: { rate: '1/s' } }),
    ])
      await expect(jobs.next()).rejects.toMatchObject({ code: 'UPGRADE_REQUIRED' })
    await expect(tm.admin.queues.setFilter({ topic, group: 'g' }, 'key=other')).rejects.toMatchObject({ code: 'UPGRADE_REQUIRED' })
  }))

it('limits.concurrency and RateLimited fail while the cluster has a node of version 0.2.0', (context) =>
  onBothLeaders(context, 'version-0.2.0', async (tm, topic) => {
    const queue = tm.queue(topic, { group: 'g' })
    await expect(queue.receive({ limits: { concurrency: 1 } }).next()).rejects.toMatchObject({ code: 'UPGRADE_REQUIRED' })
    await expect(queue.work(() => Promise.reject(new RateLimited('1s')), { onError() {} })).rejects.toMatchObject({
      code: 'UPGRADE_REQUIRED',
    })
  }))
