/** The order, the headers and the administration of delayed records. */
import { beforeAll, describe, expect, it } from 'vitest'
import { type DelayedRecord, json, topic } from '../../../client/index.ts'
import { AUDIT_TOPIC } from '../../../protocol/naming/internal-topics.ts'
import { numbers } from '../cluster-support.ts'
import { type Deployment, TOPOLOGIES } from '../topologies.ts'
import { arrivals, delayRecords, deliveredValues, post, textsOf } from './schedule-support.ts'

const LATER = Date.now() + 86_400_000

describe.each(TOPOLOGIES)('$name', ({ deploy, isSecured }) => {
  let cluster: Deployment
  beforeAll(async () => {
    cluster = await deploy({ shared: true })
    return () => cluster.close()
  })

  /**
   * Creates a topic with `count` delayed records, which are sent in reverse order. Record `n` has the key `k(n % 3)` and is due `n` ms
   * after `LATER`.
   */
  async function topicWith(name: string, count: number): Promise<void> {
    await cluster.createTopic(name, { partitions: 1 })
    const records = numbers(count).map((value, n) => ({ key: `k${n % 3}`, value, deliverAt: LATER + n }))
    await cluster.tm.producer().send(name, records.reverse())
  }

  const list = (name: string, options = {}): Promise<DelayedRecord[]> => Array.fromAsync(cluster.tm.admin.delayed.list(name, options))

  describe('order', () => {
    it('records with the same key and delay keep their order, whichever producer or node they come through', async () => {
      const { tm, nodes, user } = cluster
      await cluster.createTopic('ordered', { partitions: 3 })
      const record = (value: string) => ({ key: 'k', value, delay: '300ms' })
      const values = numbers(3030)
      for (const [n, value] of values.slice(0, 30).entries()) {
        const init = {
          method: 'POST',
          headers: { ...user?.headers, 'content-type': 'application/json' },
          body: JSON.stringify(record(value)),
        }
        if (n % 4 === 0) await tm.producer({}).send('ordered', record(value))
        else expect((await fetch(cluster.url('/topics/ordered/records', nodes[n % nodes.length]), init)).status).toBe(200)
      }
      await tm.producer().send('ordered', values.slice(30).map(record))
      expect(await deliveredValues(tm, 'ordered')).toEqual(values)
    })

    it('records sent over HTTP keep their order, and report their due times, when the clock goes back between requests', async () => {
      const { entry, tm } = cluster
      await cluster.createTopic('clocks', { partitions: 1 })
      const send = async (value: string): Promise<object> => {
        const init = { method: 'POST', headers: { 'content-type': 'application/json' }, body: JSON.stringify({ value, delay: '1h' }) }
        return { value, ...((await (await cluster.fetch('/topics/clocks/records', init)).json()) as object) }
      }
      entry.aheadMs = 5000
      const first = await send('first').finally(() => (entry.aheadMs = 0))
      const second = await send('second')
      expect((await Array.fromAsync(tm.admin.delayed.list('clocks'))).map((record) => record.toJSON())).toMatchObject([first, second])
    })

    it('a record whose remaining delay is shorter than that of its predecessor does not overtake it', async () => {
      await cluster.createTopic('skewed', { partitions: 1 })
      for (const [value, remainingMs] of [
        ['first', 3_600_000],
        ['second', 3_590_000],
      ] as const) {
        const due = { $case: 'delayMs', value: remainingMs } as const
        await delayRecords(cluster, {
          topic: 'skewed',
          records: [{ record: { value: Buffer.from(value) }, due, originalDelayMs: 3_600_000 }],
        })
      }
      expect(textsOf(await list('skewed'))).toEqual(['first', 'second'])
    })
  })

  it('the reserved headers of a sender are discarded, from delayed records and from schedules', async () => {
    const { tm } = cluster
    await cluster.createTopic('forged', { partitions: 1 })
    const headers = { 'tidemark-schedule': 'payroll', 'Tidemark-Schedule': 'payroll', 'tidemark-delayed-timestamp': '1', trace: 'a' }
    await tm.producer().send('forged', { value: 'delayed', headers, timestamp: 1_700_000_000_000, delay: 1 })
    await arrivals(tm, 'forged', 1)
    await tm.admin.schedules.create('own', { cron: '@yearly', to: 'forged', value: 'scheduled', headers })
    await tm.admin.schedules.runNow('own')
    expect((await arrivals(tm, 'forged', 2)).map((message) => message.toJSON?.().headers)).toEqual([
      { trace: 'a', 'tidemark-delayed-timestamp': '1700000000000' },
      { trace: 'a', 'tidemark-schedule': 'own', 'tidemark-delayed-timestamp': expect.stringMatching(/^\d{13}$/) },
    ])
  })

  it.each([
    [{ cron: '0 12 * * ? *', zone: 'UTC' }, /EventBridge/],
    [{ cron: '0 12 * * *', zone: 'BST' }, /"BST" is ambiguous/],
  ])('the ambiguous schedule %j can be neither created nor previewed', async (timing, message) => {
    const name = `ambiguous-${timing.zone}`
    await cluster.createTopic(name, { partitions: 1 })
    const error = { code: 'INVALID_SCHEDULE', message: expect.stringMatching(message) }
    await expect(cluster.tm.admin.schedules.create(name, { ...timing, to: name, value: 'x' })).rejects.toMatchObject(error)
    const preview = await post(cluster, cluster.entry, 'Schedules/PreviewSchedule', { topic: name, ...timing })
    expect(preview).toMatchObject({ status: 400, body: { message: error.message } })
  })

  describe('count and list', () => {
    it('counts one topic or all, and omits deleted ones', async () => {
      const { admin } = cluster.tm
      await Promise.all([topicWith('count-a', 3), topicWith('count-b', 2), topicWith('count-c', 1), topicWith('count-empty', 0)])
      await admin.deleteTopic('count-c')
      await cluster.createTopic('count-c')
      await cluster.untilInSync()
      expect(await admin.delayed.count('count-empty')).toEqual({ topic: 'count-empty', waiting: 0, due: 0 })
      expect((await admin.delayed.count()).filter((count) => count.topic.startsWith('count-'))).toEqual([
        { topic: 'count-a', waiting: 3, due: 0 },
        { topic: 'count-b', waiting: 2, due: 0 },
      ])
      expect(await list('count-c')).toEqual([])
    })

    it('lists in due order across pages, filters, and continues after an id', async () => {
      await topicWith('listed', 2100)
      const all = await list('listed')
      expect(textsOf(all)).toEqual(numbers(2100))
      expect(all[4]?.toJSON()).toMatchObject({ key: 'k1', value: '4', deliverAt: LATER + 4 })
      expect(textsOf(await list('listed', { key: 'k1', dueFrom: LATER + 4, dueBefore: new Date(LATER + 13) }))).toEqual(['4', '7', '10'])
      expect(textsOf(await list('listed', { after: all[1500]?.id, limit: 2 }))).toEqual(['1501', '1502'])
    })

    it('ends a page at 1 MiB, and returns a larger record alone', async () => {
      await cluster.createTopic('large', { partitions: 1, configs: { 'max.message.bytes': '4MiB' } })
      const sizes = [400_000, 400_000, 400_000, 2_000_000, 1]
      await cluster.tm.producer().send(
        'large',
        sizes.map((size, n) => ({ value: Buffer.alloc(size), deliverAt: LATER + n })),
      )
      const { body } = await post(cluster, cluster.entry, 'Schedules/ListDelayedRecords', { topic: 'large' })
      expect((body as { records: unknown[] }).records).toHaveLength(2)
      expect((await list('large')).map(({ raw }) => raw?.length)).toEqual(sizes)
    })
  })

  describe('cancel', () => {
    it('cancels by id, by key and by due time, and a dry run changes nothing', async () => {
      const { delayed } = cluster.tm.admin
      await Promise.all([topicWith('cancelled', 9), topicWith('neighbour', 1)])
      const [id = '', otherId = ''] = [...(await list('cancelled', { limit: 1 })), ...(await list('neighbour'))].map((one) => one.id)
      expect(await delayed.cancel('cancelled', { all: true, dryRun: true })).toEqual({
        cancelled: 9,
        delivering: 0,
        lowerBound: false,
        bounds: expect.any(String),
      })
      expect(await delayed.cancel('cancelled', { ids: [] })).toMatchObject({ cancelled: 0 })
      expect(await delayed.cancel('cancelled', { ids: [id, id, otherId] })).toMatchObject({ cancelled: 1 })
      expect(await delayed.cancel('cancelled', { ids: [id] })).toMatchObject({ cancelled: 0 })
      expect(await delayed.cancel('cancelled', { key: 'k1' })).toMatchObject({ cancelled: 3 })
      expect(await delayed.cancel('cancelled', { dueFrom: LATER + 3, dueBefore: LATER + 6 })).toMatchObject({ cancelled: 2 })
      expect(textsOf(await list('cancelled'))).toEqual(['2', '6', '8'])
      expect(await list('neighbour')).toHaveLength(1)
    })

    it('cancels more records than one request handles, by a key in the codec of the topic', async () => {
      const { tm } = cluster
      const Many = topic('many', { key: json<string>() })
      await cluster.createTopic('many', { partitions: 1 })
      await tm.producer().send(
        Many,
        numbers(6400).map((_, n) => ({ key: n < 1200 ? 'by id' : 'by key', value: null, deliverAt: LATER })),
      )
      expect(await tm.admin.delayed.cancel(Many, { key: 'by key', dryRun: true })).toMatchObject({ cancelled: 5200 })
      expect(await tm.admin.delayed.cancel(Many, { key: 'by key' })).toMatchObject({ cancelled: 5200 })
      expect(await tm.admin.delayed.cancel(Many, { ids: (await list('many')).map(({ id }) => id) })).toMatchObject({ cancelled: 1200 })
      expect(await tm.admin.delayed.count(Many)).toMatchObject({ waiting: 0 })
    })

    it('a record that is cancelled as it becomes due is either cancelled or delivered', async () => {
      const { tm } = cluster
      await cluster.createTopic('raced', { partitions: 1 })
      const deliverAt = Date.now() + 400
      await tm.producer().send(
        'raced',
        numbers(4000).map((value, n) => ({ key: `k${n % 4}`, value, deliverAt })),
      )
      await arrivals(tm, 'raced', 1)
      const results = await Promise.all(['k0', 'k1', 'k2'].map((key) => tm.admin.delayed.cancel('raced', { key })))
      const delivered = (await deliveredValues(tm, 'raced')).map(Number)
      for (const [key, cancelled] of [...results.map((result) => result.cancelled), 0].entries())
        expect(delivered.filter((n) => n % 4 === key)).toEqual(Array.from({ length: 1000 - cancelled }, (_, at) => 4 * at + key))
    })
  })

  it('rejects invalid requests, and cancels nothing without a selection', async () => {
    await topicWith('valid', 1)
    for (const [call, request, message] of [
      ['Cancel', {}, /exactly one way/],
      ['Cancel', { filter: {} }, /exactly one way/],
      ['Cancel', { all: true, ids: ['1-0-0'] }, /exactly one way/],
      ['Cancel', { ids: ['nonsense'] }, /"nonsense" is not the id/],
      ['Cancel', { ids: numbers(1001) }, /at most 1000/],
      ['List', { cursor: 'x' }, /is not the id/],
      ['List', { limit: 1001 }, /at most 1000/],
      ['List', { filter: { dueFromMs: 5, dueBeforeMs: 5 } }, /range .* is empty/],
      ['Count', { shard: 8 }, /no partition 8/],
      ['Count', { topic: 'absent' }, /no topic named "absent"/],
    ] as const) {
      const { body } = await post(cluster, cluster.entry, `Schedules/${call}DelayedRecords`, { topic: 'valid', ...request })
      expect(body).toMatchObject({ message: expect.stringMatching(message) })
    }
    for (const options of [{ key: undefined }, { key: null, dueFrom: 0 }, { keys: 'k', dueFrom: 0 }])
      await expect(cluster.tm.admin.delayed.cancel('valid', options as object)).rejects.toMatchObject({ code: 'USAGE' })
    expect(await list('valid')).toHaveLength(1)
  })

  it.runIf(isSecured)('count requires describe, list read and cancel delete, and a cancellation is audited without its key', async () => {
    await topicWith('guarded', 3)
    const as = async (operation: 'describe' | 'read' | 'delete') => {
      const { token } = await cluster.createUser(operation, [{ operation, topic: 'guarded' }])
      return (await cluster.connect({ auth: { token } })).admin.delayed
    }
    const [viewer, reader, deleter] = [await as('describe'), await as('read'), await as('delete')]
    const denied = { code: 'TOPIC_AUTHORIZATION_FAILED' }
    await topicWith('hidden', 1)
    expect(await viewer.count()).toEqual([{ topic: 'guarded', waiting: 3, due: 0 }])
    await expect(viewer.count('hidden')).rejects.toMatchObject(denied)
    await expect(viewer.list('guarded').next()).rejects.toMatchObject(denied)
    expect(await Array.fromAsync(reader.list('guarded'))).toHaveLength(3)
    await expect(reader.cancel('guarded', { all: true, dryRun: true })).rejects.toMatchObject(denied)
    await deleter.cancel('guarded', { all: true, dryRun: true })
    await deleter.cancel('guarded', { key: 'k1' })
    for await (const { value } of cluster.admin.consumer(AUDIT_TOPIC, { start: 'earliest' })) {
      const event = JSON.parse(String(value))
      if (event.action !== 'cancel-delayed' || event.name !== 'guarded') continue
      expect(event).toMatchObject({ principal: 'User:delete', type: 'topic', details: '1 cancelled; by key' })
      break
    }
  })
})
