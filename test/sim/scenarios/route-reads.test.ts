/** How routes read a source that compaction or the archive has changed. */
import { describe, expect, it } from 'vitest'
import { topic } from '../../../client/index.ts'
import { ARCHIVE_CONFIG, TIERED } from '../archive-workload.ts'
import { SIM_CONFIG } from '../cluster.ts'
import '../transaction-modules.ts'
import { play, type Scenario, type ScenarioOptions, TOPIC } from './scenario.ts'

const CONFIG = {
  groups: { ...SIM_CONFIG.groups, offsetsPartitions: 1 },
  transactions: { ...SIM_CONFIG.transactions, statePartitions: 1 },
  compactionCheckMs: 100,
}
/** Without the hold, so that a tombstone can expire before a route has read it. */
const COMPACTED = {
  'cleanup.policy': 'compact',
  'retention.hold.unfinished': 'false',
  'max.compaction.lag.ms': '200',
  'delete.retention.ms': '300',
}

/** The route `copy` from the scenario's compacted topic to `copies`. */
function routeOf(s: Scenario) {
  const { cluster, admin } = s
  const { tm } = cluster.openClient()
  const producer = tm.producer()
  const read = (name: string) =>
    cluster.run(Array.fromAsync(tm.consumer(topic(name, { key: 'string', value: 'string' }), { start: 'earliest', end: 'now' })))
  const write = (key: string, value: string | null) => cluster.run(producer.send(TOPIC, { key, value }))
  return {
    read,
    write,
    create: (filter: string[] = []) => cluster.run(admin.routes.create('copy', { from: TOPIC, to: 'copies', start: 'earliest', filter })),
    pause: () => cluster.run(admin.routes.pause('copy')),
    resume: () => cluster.run(admin.routes.resume('copy')),
    /** Waits until the source has `count` records of the key. */
    async compact(key: string, count: number): Promise<void> {
      for (let round = 0; (await read(TOPIC)).filter((record) => record.key === key).length !== count; round++) {
        expect(round).toBeLessThan(50)
        await write('filler', 'x')
        await s.advance(300)
      }
    },
    async lost(): Promise<number> {
      for (let round = 0; ; round++) {
        const { lag, lost } = await cluster.run(admin.routes.describe('copy'))
        if (lag === 0) return lost
        expect(round).toBeLessThan(200)
        await s.advance(100)
      }
    },
  }
}

function playCompacted(script: (s: Scenario, route: ReturnType<typeof routeOf>) => Promise<void>, options: ScenarioOptions = {}) {
  return play({ config: CONFIG, configs: COMPACTED, ...options }, async (s) => {
    s.acceptDeletion()
    await s.cluster.run(s.admin.createTopic('copies', { partitions: 1, configs: { 'cleanup.policy': 'compact' } }))
    await script(s, routeOf(s))
  })
}

describe('a tombstone that expires while a route is paused', () => {
  const thens: Record<string, (s: Scenario) => Promise<unknown>> = {
    'on the same leader': async () => {},
    'after a restart of all nodes': async (s) => {
      for (const node of s.cluster.nodes) node.kill()
      for (const node of s.cluster.nodes) node.start()
    },
    'on a new replica, which has never had the tombstone': (s) =>
      s.place(...s.cluster.nodes.map(({ nodeId }) => nodeId).filter((nodeId) => !s.state.replicas.includes(nodeId))),
  }

  it.each(Object.entries(thens))('counts as lost %s', (_name, then) =>
    playCompacted(
      async (s, route) => {
        await route.create()
        await route.write('token', 'valid')
        expect(await route.lost()).toBe(0)
        await route.pause()
        await route.write('token', null)
        await route.compact('token', 0)
        await then(s)
        await route.resume()
        expect(await route.lost()).toBe(1)
        expect(s.countOf('route.records-lost')).toBe(1)
      },
      { replicas: 1 },
    ),
  )
})

it('counts nothing as lost for superseded records, or for tombstones that expired before the route started or after it read them', () =>
  playCompacted(async (s, route) => {
    // The route needs several reads to reach the place of the tombstone.
    for (let n = 0; n < 4; n++) await route.write(`large ${n}`, 'x'.repeat(300_000))
    await route.write('early', 'valid')
    await route.write('early', null)
    await route.compact('early', 0)
    await route.create()
    await route.write('read', 'valid')
    await route.write('read', null)
    expect(await route.lost()).toBe(0)
    await route.pause()
    for (const value of ['1', '2', null, '3']) await route.write('updated', value)
    await route.compact('updated', 1)
    await route.compact('read', 0)
    await route.resume()
    expect(await route.lost()).toBe(0)
    await route.pause()
    await s.cluster.run(s.admin.groups.resetOffsets('copy', 'earliest'))
    await route.resume()
    expect(await route.lost()).toBe(0)
  }))

it('deletes a key that another node has copied, also when leadership returns', () =>
  playCompacted(async (s, route) => {
    await route.create(['value=eu'])
    for (const leader of [1, 2, 1, 3]) {
      const keys = (await route.read('copies')).map(({ key }) => key ?? '')
      await s.place(leader, ...[1, 2, 3].filter((nodeId) => nodeId !== leader))
      for (const key of new Set(keys)) await route.write(key, 'us')
      await route.write(`key ${keys.length}`, 'eu')
      await route.lost()
      await s.advance(500)
      const table = new Map((await route.read('copies')).map(({ key, value }) => [key, value]))
      expect([...table].filter(([, value]) => value !== null)).toEqual([[`key ${keys.length}`, 'eu']])
    }
  }))

it('routes that wait for a stalled object store do not delay an unrelated queue', () =>
  play({ nodeCount: 1, replicas: 1, config: { ...CONFIG, ...ARCHIVE_CONFIG }, configs: TIERED }, async (s) => {
    const { cluster, admin } = s
    s.acceptDeletion()
    const { tm } = cluster.openClient()
    for (const name of ['copies', 'jobs']) await cluster.run(admin.createTopic(name, { partitions: 1 }))
    await s.send(10)
    await cluster.run(admin.archive.createPoint())
    await s.until('the records are only in the archive', () => s.replicaOn(s.leader).log.logStartOffset > 0)
    let startedCount = 0
    void tm.queue('jobs', { group: 'workers' }).work(() => {
      startedCount++
    })
    const producer = tm.producer()
    await cluster.run(producer.send('jobs', { value: 'first' }))
    await s.until('the worker runs', () => startedCount === 1)
    const downloads = cluster.bucket.hold(({ method }) => method === 'get')
    for (let n = 0; n < 40; n++) await cluster.run(admin.routes.create(`route-${n}`, { from: TOPIC, to: 'copies', start: 'earliest' }))
    expect(downloads.requests.length).toBeGreaterThan(0)
    for (let count = 2; count <= 5; count++) {
      await cluster.run(producer.send('jobs', { value: 'next' }))
      await s.until('the job starts', () => startedCount === count, 200)
    }
    downloads.release()
  }))
