/** A route on three secured node processes, which are killed while it copies. */
import { expect, it } from 'vitest'
import type { Tidemark } from '../../../client/index.ts'
import { usePlace } from '../../faults/support.ts'
import { ADMIN, authority, startSecuredCluster } from '../../support/secured-cluster.ts'
import { recordsOf, untilRoute } from './route-support.ts'

const place = usePlace()

async function valuesByKey(tm: Tidemark, topic: string): Promise<Map<string, string[]>> {
  const byKey = Map.groupBy(await recordsOf(tm, topic), ({ key }) => String(key))
  return new Map([...byKey].map(([key, records]) => [key, records.map(({ value }) => String(value))]))
}

/** Set `ROUTE_KILLS` to kill more nodes in turn. Each kill costs up to 8 s, until the node's open transaction is aborted. */
const KILLS = Number(process.env['ROUTE_KILLS'] ?? 1)

it('the target equals the filtered source, in order per key, after nodes are killed', { timeout: 180_000 }, async () => {
  const cluster = await startSecuredCluster(await place.directory())
  place.after(() => cluster.stop('SIGKILL'))
  const tls = { ca: authority.cert }
  const tm = await place.connect(cluster.addresses, { tls, auth: ADMIN })
  for (const topic of ['logs', 'alerts']) await tm.admin.createTopic(topic, { partitions: 3, replicas: 3 })
  await tm.admin.rules.add([
    { user: 'router', operation: 'read', topic: 'logs' },
    { user: 'router', operation: 'read', group: 'alerts' },
    { user: 'router', operation: 'write', topic: 'alerts' },
  ])
  const owner = await place.connect(cluster.addresses, { tls, auth: { token: await tm.admin.users.createToken('router', 'test') } })
  await owner.admin.routes.create('alerts', { from: 'logs', to: 'alerts', filter: 'value.level=error' })

  const stop = new AbortController()
  place.after(() => stop.abort())
  const producing = (async () => {
    const producer = tm.producer()
    for (let n = 0; !stop.signal.aborted;) {
      const log = () => ({ key: `k${n % 23}`, value: JSON.stringify({ level: n % 3 === 0 ? 'info' : 'error', n: n++ }) })
      await producer.send('logs', Array.from({ length: 30 }, log))
    }
  })()
  const copied = async (): Promise<number> => (await tm.admin.routes.describe('alerts')).copied
  const leaders = async () => (await tm.admin.describeTopic('logs')).partitions.map(({ leader }) => leader ?? 0)
  const isrSizes = async () => (await tm.admin.listTopics()).flatMap(({ partitions }) => partitions.map(({ isr }) => isr.length))
  for (let kill = 0; kill < KILLS; kill++) {
    await expect.poll(async () => Math.min(...(await isrSizes()))).toBe(3)
    await expect.poll(copied, { interval: 20 }).toBeGreaterThan((await copied()) + 300)
    const node = cluster.nodes[((await leaders())[kill % 3] ?? 0) - 1]
    await node?.stop('SIGKILL')
    await node?.start()
  }
  stop.abort()
  await producing

  await untilRoute(tm, 'alerts', { state: 'running', lag: 0, lost: 0 })
  const expected = await valuesByKey(tm, 'logs')
  for (const [key, values] of expected)
    expected.set(
      key,
      values.filter((value) => value.includes('error')),
    )
  expect(await valuesByKey(tm, 'alerts')).toEqual(expected)
  expect(await copied()).toBe([...expected.values()].flat().length)
})
