import { expect, it } from 'vitest'
import type { Configuration } from '../../../client/index.ts'
import { TOPOLOGIES } from '../topologies.ts'
import { SETTINGS, URL } from './support.ts'

it.for(TOPOLOGIES)('applies and exports more resources than any request takes, on $name', { timeout: 600_000 }, async ({ deploy }) => {
  const { admin } = (await deploy({ settings: SETTINGS })).tm
  const list = <T>(length: number, item: (at: number) => T): T[] => Array.from({ length }, (_, at) => item(at))
  const named = <T>(prefix: string, length: number, spec: (at: number) => T): Record<string, T> =>
    Object.fromEntries(list(length, (at) => [`${prefix}${at}`, spec(at)]))
  const wanted: Configuration = {
    topics: named('t', 1100, () => ({ partitions: 1, retention: '3d' })),
    acls: list(10_100, (at) => ({ user: `u${at}`, operation: 'read', topic: 't0' })),
    quotas: list(1100, (at) => ({ user: `u${at}`, produce: '1MiB' })),
    schedules: named('s', 200, (at) => ({ cron: '0 0 29 2 *', to: `t${at}`, value: at })),
    webhooks: named('w', 50, (at) => ({ topic: `t${at + 500}`, url: URL })),
    routes: named('r', 50, (at) => ({ from: `t${at}`, to: `t${at + 1}` })),
  }
  expect(await admin.apply(wanted)).toHaveLength(12_600)
  expect(await admin.apply(wanted)).toEqual([])
  const { configuration } = await admin.export()
  expect(Object.keys(configuration.topics ?? {})).toHaveLength(1100)
  const webhooks = Object.fromEntries(Object.entries(configuration.webhooks ?? {}).map(([name, spec]) => [name, { ...spec, url: URL }]))
  expect((await admin.diff({ ...configuration, webhooks } as unknown as Configuration)).changes).toEqual([])
})
