/** Queue filters, limits and `ordering: 'latest'` fail clearly while a cluster has a node of an earlier version. */
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { usePlace } from '../faults/support.ts'
import { extractVersion } from './history.ts'

const place = usePlace()

it('a worker with a policy gets no jobs from an older leader, or from a new one beside it', async (context) => {
  const directory = await place.directory()
  const old = await place.node(join(directory, 'old'), ['--node-id', '1'])
  old.sources = extractVersion(context, 'level-3')
  await old.start()
  const current = await place.node(join(directory, 'current'), ['--node-id', '2', '--set', `join=${old.address}`, '--set', 'roles=broker'])
  await current.start()
  const tm = await place.connect(old.address)
  const leaders: unknown[] = []
  for (const topic of ['first', 'second']) {
    await tm.admin.createTopic(topic, { partitions: 1, replicas: 1 })
    leaders.push((await tm.admin.describeTopic(topic)).partitions[0]?.leader)
    await tm.producer().send(topic, { key: 'k', value: 'v' })
    const queue = tm.queue(topic, { group: 'g' })
    for (const jobs of [
      tm.queue(topic, { group: 'g', filter: 'key=other' }).receive(),
      queue.receive({ ordering: 'latest' }),
      queue.receive({ limits: { perKey: 1 } }),
      queue.receive({ limits: { rate: '1/s' } }),
    ])
      await expect(jobs.next()).rejects.toMatchObject({ code: 'UPGRADE_REQUIRED' })
    await expect(tm.admin.queues.setFilter({ topic, group: 'g' }, 'key=other')).rejects.toMatchObject({ code: 'UPGRADE_REQUIRED' })
  }
  expect(new Set(leaders)).toEqual(new Set([1, 2]))
})
