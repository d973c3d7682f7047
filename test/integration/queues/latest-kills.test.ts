/** A filtered queue with `ordering: 'latest'` on three secured node processes, which are killed in turn. */
import { expect, it } from 'vitest'
import { usePlace } from '../../faults/support.ts'
import { ADMIN, authority, startSecuredCluster } from '../../support/secured-cluster.ts'

const place = usePlace()
const QUEUE = { topic: 'products', group: 'indexers' }

/** Set `QUEUE_KILLS` to 2 or 3 to kill more nodes in turn. Each node leads one partition of the topic and of the queue state. */
const KILLS = Number(process.env['QUEUE_KILLS'] ?? 1)

it('the newest record of every key runs, and no filtered record does, while nodes are killed', { timeout: 180_000 }, async () => {
  const cluster = await startSecuredCluster(await place.directory(), { environment: { TIDEMARK_QUEUES_STATE_PARTITIONS: '3' } })
  place.after(() => cluster.stop('SIGKILL'))
  const tls = { ca: authority.cert }
  const tm = await place.connect(cluster.addresses, { tls, auth: ADMIN })
  await tm.admin.createTopic(QUEUE.topic, { partitions: 3, replicas: 3 })
  await tm.admin.rules.add([
    { user: 'indexer', operation: 'read', topic: QUEUE.topic },
    { user: 'indexer', operation: 'read', group: QUEUE.group },
  ])
  const indexer = await place.connect(cluster.addresses, { tls, auth: { token: await tm.admin.users.createToken('indexer', 'test') } })
  const processed = new Map<string, number>()
  const working = indexer.queue(QUEUE.topic, { group: QUEUE.group, filter: 'key=p*' }).work(
    ({ key, value, attempt, offset }) => {
      if (attempt === 1 && offset % 5n === 0n) throw new Error('not this time')
      processed.set(String(key), Number(String(value)))
    },
    { ordering: 'latest', concurrency: 4, lease: '2s', retry: { attempts: 100, backoff: 10 } },
  )
  const producer = tm.producer()
  const newest = new Map<string, number>()
  let count = 0
  /** Each call changes half of its keys for the last time, so that a later record does not hide a dropped one. */
  const change = async (): Promise<void> => {
    const firstKey = count / 40
    const records = Array.from({ length: 400 }, (_, at) => ({
      key: at % 10 === 0 ? 'other' : `p${firstKey + (at % 20)}`,
      value: `${count++}`,
    }))
    for (const { key, value } of records) if (key !== 'other') newest.set(key, Number(value))
    await producer.send(QUEUE.topic, records)
  }
  const isInSync = async (topic: string) => (await tm.admin.describeTopic(topic)).partitions.every(({ isr }) => isr.length === 3)
  await change()
  await expect.poll(() => processed.size).toBeGreaterThan(0)
  for (const [at, node] of cluster.nodes.slice(0, KILLS).entries()) {
    if (at > 0) await cluster.nodes[at - 1]?.start()
    await expect.poll(async () => (await isInSync(QUEUE.topic)) && isInSync('__queue_state'), { timeout: 60_000 }).toBe(true)
    await change()
    await Promise.all([node.stop('SIGKILL'), change()])
    await expect.poll(() => processed, { timeout: 60_000 }).toEqual(newest)
  }
  const totals = async (): Promise<number[]> => {
    const partitions = await tm.admin.queues.describe(QUEUE)
    const sum = (name: 'completed' | 'superseded' | 'filtered'): number => partitions.reduce((total, one) => total + one[name], 0)
    return [sum('completed') + sum('superseded'), sum('filtered'), Number(sum('superseded') > 0)]
  }
  await expect.poll(totals).toEqual([count * 0.9, count * 0.1, 1])
  await indexer.close()
  await working
})
