/** Routes between compacted topics: a table of the target equals the filtered table of the source, or the route has a warning. */
import { beforeAll, describe, expect, it, vi } from 'vitest'
import { KeySet } from '../../../broker/routes/key-set.ts'
import { type Tidemark, topic } from '../../../client/index.ts'
import { type Deployment, TOPOLOGIES } from '../topologies.ts'
import { ORIGIN, recordsOf, untilRoute } from './route-support.ts'

const COMPACTED = { configs: { 'cleanup.policy': 'compact' } }
const [EU, US] = ['{"region":"eu"}', '{"region":"us"}']
const filter = 'value.region=eu'

describe.each(TOPOLOGIES)('$name', ({ deploy }) => {
  let cluster: Deployment
  let tm: Tidemark
  beforeAll(async () => {
    cluster = await deploy({ shared: true })
    tm = cluster.tm
    return () => cluster.close()
  })

  async function tablesOf(name: string, source: object = COMPACTED) {
    const [from, to] = [`${name}-in`, `${name}-out`]
    await Promise.all([cluster.createTopic(from, { partitions: 3, ...source }), cluster.createTopic(to, { partitions: 2, ...COMPACTED })])
    return { from, to }
  }

  /** Writes the values, and waits until the routes have read them. */
  async function write(from: string, values: Record<string, string | null>, ...routes: string[]): Promise<void> {
    await using producer = tm.producer()
    await Promise.all(Object.entries(values).map(([key, value]) => producer.send(from, { key, value, headers: { secret: key } })))
    for (const name of routes) await untilRoute(tm, name, { lag: 0 })
  }

  async function contentsOf(name: string): Promise<Record<string, string>> {
    await recordsOf(tm, name)
    await using table = await tm.table(topic(name, { key: 'string', value: 'string' }))
    return Object.fromEntries(table)
  }

  const health = async (): Promise<string> => {
    const responses = cluster.nodes.map((node) => fetch(cluster.url('/healthz', node), { headers: { ...cluster.user?.headers } }))
    return (await Promise.all(responses.map(async (response) => (await response).text()))).join()
  }

  it('deletes the keys that are deleted or stop matching, and never reveals a key that has not matched', async () => {
    const { from, to } = await tablesOf('shared')
    await tm.admin.routes.create('shared', { from, to, filter })
    await write(from, { stays: EU, deleted: EU, moved: EU, later: EU, hidden: US }, 'shared')
    await write(from, { deleted: null, moved: US, hidden: null }, 'shared')
    // A resumed route has to find its keys in the target.
    await tm.admin.routes.pause('shared')
    await write(from, { later: US, hidden: US })
    await tm.admin.routes.resume('shared')
    await untilRoute(tm, 'shared', { lag: 0, copied: 4, filtered: 6, lost: 0, warnings: [] })
    expect(await contentsOf(to)).toEqual({ stays: EU })
    const tombstones = (await recordsOf(tm, to)).filter(({ value }) => value === null)
    expect(tombstones.map(({ key }) => String(key)).sort()).toEqual(['deleted', 'later', 'moved'])
    expect(new Set(tombstones.flatMap(({ headers }) => [...headers].map(([name]) => name)))).toEqual(new Set([ORIGIN]))
  })

  it('blocks instead of copying a key whose deletion it could not track', async () => {
    const { from, to } = await tablesOf('full')
    await tm.admin.routes.create('full', { from, to, filter })
    {
      using _full = vi.spyOn(KeySet.prototype, 'add').mockReturnValue(false)
      await write(from, { extra: EU })
      await untilRoute(tm, 'full', { state: 'blocked', copied: 0, error: expect.stringContaining('6000000 keys') })
      expect(await health()).toMatch(/ROUTE_BLOCKED.*route full /)
    }
    await write(from, { extra: US }, 'full')
    expect(await contentsOf(to)).toEqual({})
  })

  it('starts at the beginning only between two tables, and can be created again', async () => {
    const { from, to } = await tablesOf('whole')
    const events = await tablesOf('whole-events', {})
    await write(from, { ann: EU })
    await tm.admin.routes.create('whole', { from, to })
    await tm.admin.routes.create('whole-events', { from, to: events.from })
    await write(from, { bob: US }, 'whole', 'whole-events')
    expect(await contentsOf(to)).toEqual({ ann: EU, bob: US })
    expect(await tm.admin.routes.describe('whole-events')).toMatchObject({ copied: 1 })
    expect(await tm.admin.routes.create('whole', { from, to })).toEqual({ created: false })
  })

  it('leaves the keys of other writers of the target', async () => {
    const { from, to } = await tablesOf('merged')
    await write(to, { own: US })
    await tm.admin.routes.create('merged', { from, to, filter })
    await write(from, { own: US, copied: EU }, 'merged')
    expect(await contentsOf(to)).toEqual({ own: US, copied: EU })
  })

  it('does not treat an event that does not match as a deletion', async () => {
    const { from, to } = await tablesOf('events', {})
    await tm.admin.routes.create('events', { from, to, filter })
    await write(from, { ann: EU }, 'events')
    await write(from, { ann: US }, 'events')
    expect(await contentsOf(to)).toEqual({ ann: EU })
  })

  it('warns about two routes between the same topics, which do not delete the keys of each other', async () => {
    const { from, to } = await tablesOf('twins')
    await tm.admin.routes.create('twin-eu', { from, to, filter })
    await tm.admin.routes.create('twin-us', { from, to, filter: 'value.region=us' })
    await write(from, { ann: EU }, 'twin-eu', 'twin-us')
    await write(from, { ann: US }, 'twin-eu', 'twin-us')
    expect(await contentsOf(to)).toEqual({ ann: US })
    await untilRoute(tm, 'twin-eu', { warnings: [expect.stringContaining('another route also copies')] })
    await tm.admin.routes.delete('twin-us')
    await untilRoute(tm, 'twin-eu', { warnings: [expect.stringContaining('create the route again')] })
    await tm.admin.routes.delete('twin-eu')
    await tm.admin.routes.create('twin-eu', { from, to, filter, start: 'earliest' })
    await untilRoute(tm, 'twin-eu', { lag: 0, warnings: [] })
    expect(await contentsOf(to)).toEqual({})
  })

  it.each(['from', 'to'] as const)('warns when the topic "%s" grows, and in a route that is created afterwards', async (side) => {
    const name = `grown-${side}`
    const topics = await tablesOf(name)
    await tm.admin.routes.create(name, topics)
    expect(await health()).not.toContain('ROUTE_TABLE_MISMATCH')
    await cluster.admin.admin.growTopic(topics[side], 4, { force: true })
    const warning = `partitions were added to the compacted topic ${topics[side]}`
    await untilRoute(tm, name, { state: 'running', warnings: [expect.stringContaining(warning)] })
    await expect.poll(health).toMatch(new RegExp(`ROUTE_TABLE_MISMATCH.*${warning}`))
    await tm.admin.routes.delete(name)
    await tm.admin.routes.create(name, { ...topics, start: 'earliest' })
    await untilRoute(tm, name, { warnings: [expect.stringContaining(warning)] })
    await tm.admin.routes.delete(name)
    await expect.poll(health).not.toContain('ROUTE_TABLE_MISMATCH')
  })

  it('warns if it has skipped records or changed its filter, until it is created again from the start', async () => {
    const { from, to } = await tablesOf('partial')
    const warnings = [expect.stringContaining('create the route again')]
    await write(from, { ann: EU, bob: US })
    await tm.admin.routes.create('partial', { from, to, filter, start: 'latest' })
    await untilRoute(tm, 'partial', { warnings })
    await tm.admin.routes.delete('partial')
    await tm.admin.routes.create('partial', { from, to, filter, start: 'earliest' })
    await tm.admin.routes.update('partial', { filter })
    await untilRoute(tm, 'partial', { lag: 0, warnings: [] })
    await tm.admin.routes.update('partial', { filter: 'value.region=us' })
    await untilRoute(tm, 'partial', { warnings })
    await tm.admin.routes.delete('partial')
    await tm.admin.routes.create('partial', { from, to, filter: 'value.region=us', start: 'earliest' })
    await untilRoute(tm, 'partial', { lag: 0, warnings: [] })
    expect(await contentsOf(to)).toEqual({ bob: US })
  })
})
