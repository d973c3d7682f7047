/** What a route copies, and how it reacts to changes of its topics. */
import { beforeAll, describe, expect, it } from 'vitest'
import type { CreateTopicOptions, Tidemark } from '../../../client/index.ts'
import { type Deployment, TOPOLOGIES } from '../topologies.ts'
import { ORIGIN, recordsOf, send, untilRoute } from './route-support.ts'

describe.each(TOPOLOGIES)('$name', ({ deploy }) => {
  let cluster: Deployment
  let tm: Tidemark
  beforeAll(async () => {
    cluster = await deploy({ shared: true })
    tm = cluster.tm
    return () => cluster.close()
  })

  /** Creates the topics `<name>-in` and `<name>-out`. */
  async function topicsOf(name: string, source: CreateTopicOptions = {}, target: CreateTopicOptions = {}) {
    const [from, to] = [`${name}-in`, `${name}-out`]
    await Promise.all([cluster.createTopic(from, { partitions: 1, ...source }), cluster.createTopic(to, { partitions: 1, ...target })])
    return { from, to }
  }

  it('copies the matching records that are produced after its creation, in order per key', async () => {
    const { from, to } = await topicsOf('alerts', { partitions: 3 }, { partitions: 2 })
    await send(tm, from, '{"level":"error","n":-1}')
    expect(await tm.admin.routes.create('alerts', { from, to, filter: 'value.level=error' })).toEqual({ created: true })
    await using producer = tm.producer()
    const logs = Array.from({ length: 600 }, (_, n) => ({
      key: `k${n % 7}`,
      value: JSON.stringify({ level: n % 3 ? 'info' : 'error', n }),
    }))
    await Promise.all(logs.map((log) => producer.send(from, log)))
    await untilRoute(tm, 'alerts', { state: 'running', lag: 0, copied: 200, filtered: 400, lost: 0, error: undefined })
    const copies = (await recordsOf(tm, to)).map(({ key, value }) => ({ key: String(key), value: String(value) }))
    const byKey = (records: typeof logs) => Object.groupBy(records, ({ key }) => key)
    expect(byKey(copies)).toEqual(byKey(logs.filter((_, n) => n % 3 === 0)))
  })

  it('keeps keys, values, headers, timestamps and tombstones, and replaces a forged origin', async () => {
    const { from, to } = await topicsOf('bytes')
    const binary = Buffer.from([0, 255, 128, 10])
    await using producer = tm.producer({ compression: 'gzip' })
    const headers = { trace: binary, absent: null, 'Tidemark-Route-Origin': 'payments/0/7' }
    await producer.send(from, { key: binary, value: binary, headers, timestamp: 1_600_000_000_123 })
    await producer.send(from, { key: 'deleted', value: null })
    await producer.send(from, { key: Buffer.alloc(0), value: Buffer.alloc(0) })
    await tm.admin.routes.create('bytes', { from, to, start: 'earliest' })
    await untilRoute(tm, 'bytes', { copied: 3 })
    const [originals, copies] = await Promise.all([recordsOf(tm, from), recordsOf(tm, to)])
    const content = (records: typeof copies) => records.map(({ key, value, timestamp }) => ({ key, value, timestamp }))
    expect(content(copies)).toEqual(content(originals))
    expect([...(copies[0]?.headers ?? [])]).toEqual([
      ['trace', binary],
      ['absent', null],
      [ORIGIN, Buffer.from('bytes-in/0/0')],
    ])
  })
})
