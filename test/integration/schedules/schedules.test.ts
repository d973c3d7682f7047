/** Cron schedules, which write a record periodically. */
import { describe, expect, it } from 'vitest'
import { json, topic } from '../../../client/index.ts'
import { type Deployment, SECURED_CLUSTER, TOPOLOGIES } from '../topologies.ts'
import { arrivals } from './schedule-support.ts'

async function withReports(cluster: Deployment) {
  await cluster.createTopic('reports', { partitions: 2 })
  return { cluster, tm: cluster.tm, schedules: cluster.tm.admin.schedules }
}

const Reports = topic('reports', { key: 'string', value: json<{ of: string }>() })

describe.each(TOPOLOGIES)('$name', ({ deploy }) => {
  it('a schedule writes its record on every run, with the schedule name and the scheduled time in headers', async () => {
    const { tm, schedules } = await withReports(await deploy())
    const made = await schedules.create('tick', { cron: '* * * * * *', to: Reports, key: 'k', value: { of: 'all' }, headers: { a: 'b' } })
    expect(made).toMatchObject({ name: 'tick', topic: 'reports', zone: 'UTC', paused: false, last: undefined })
    const [first, second] = await arrivals(tm, 'reports', 2)
    const times = [first, second].map((message) => Number(message?.headers.get('tidemark-delayed-timestamp')))
    expect(times[0]).toBe(made.next)
    expect(times[1]).toBeGreaterThan(times[0] as number)
    expect(String(first?.value)).toBe('{"of":"all"}')
    expect([...(first?.headers.keys() ?? [])]).toEqual(['a', 'tidemark-schedule', 'tidemark-delayed-timestamp'])
    await schedules.delete('tick')
    expect(await schedules.list()).toEqual([])
  })

  it('a restart duplicates no run, and schedules keep their paused state', async () => {
    const { cluster, tm, schedules } = await withReports(await deploy())
    await schedules.create('tick', { cron: '*/2 * * * * *', to: 'reports', value: 'x' })
    await schedules.create('paused', { cron: '* * * * * *', to: 'reports', value: 'paused' })
    await schedules.pause('paused')
    // The schedule may have run before it was paused.
    const pausedMs = Date.now()
    await schedules.create('yearly', { cron: '@yearly', zone: 'Asia/Tokyo', to: 'reports', value: 'now' })
    await arrivals(tm, 'reports', 1)
    await cluster.restart(async () => {
      const before = Date.now()
      await expect.poll(() => Date.now() - before).toBeGreaterThan(2500)
    })
    await schedules.delete('tick')
    await schedules.runNow('yearly')
    const found = await schedules.list()
    expect(found.map(({ name, paused }) => [name, paused])).toEqual([
      ['paused', true],
      ['yearly', false],
    ])
    const messages = []
    for await (const { value, headers } of tm.consumer('reports', { start: 'earliest' })) {
      messages.push({ value: String(value), ms: Number(headers.get('tidemark-delayed-timestamp')) })
      if (String(value) === 'now') break
    }
    expect(messages.filter(({ value, ms }) => value === 'paused' && ms > pausedMs)).toEqual([])
    expect(found[0]?.last ?? 0).toBeLessThanOrEqual(pausedMs)
    const times = messages.filter(({ value }) => value === 'x').map(({ ms }) => ms)
    expect(new Set(times).size).toBe(times.length)
  })

  it('invalid requests fail immediately', async () => {
    const { schedules } = await withReports(await deploy())
    const create = (options: object) => schedules.create('s', { cron: '@daily', to: 'reports', value: 'x', ...options })
    await expect(schedules.pause('nothing')).rejects.toMatchObject({ code: 'UNKNOWN_SCHEDULE' })
    await expect(create({ cron: '0 0 31 2 *' })).rejects.toMatchObject({ code: 'INVALID_SCHEDULE' })
    await expect(create({ to: 'unknown' })).rejects.toMatchObject({ code: 'UNKNOWN_TOPIC' })
    await expect(create({ partition: 7 })).rejects.toMatchObject({ code: 'UNKNOWN_PARTITION' })
    await expect(schedules.create('a b', { cron: '@daily', to: 'reports', value: 'x' })).rejects.toMatchObject({ code: 'INVALID_REQUEST' })
    await expect(schedules.delete('s')).rejects.toMatchObject({ code: 'UNKNOWN_SCHEDULE', message: 'no schedule named "s"' })
  })
})

// Runs only on the three-node cluster, because it needs more than one node.
it('schedules can be managed through any node, and survive a failover of their shard leader', async () => {
  const { cluster, tm, schedules } = await withReports(await SECURED_CLUSTER.deploy({ failover: true }))
  const names = Array.from({ length: 12 }, (_, at) => `s${String(at).padStart(2, '0')}`)
  await Promise.all(names.map((name) => schedules.create(name, { cron: '@yearly', to: 'reports', value: name })))
  // Creating an identical schedule succeeds, so an application can do it at every start.
  await schedules.create('s00', { cron: '@yearly', to: 'reports', value: 's00' })
  await expect(schedules.create('s00', { cron: '@daily', to: 'reports', value: 's00' })).rejects.toMatchObject({
    code: 'SCHEDULE_ALREADY_EXISTS',
  })
  await (await cluster.leaderOf('__scheduled')).stop()
  await Promise.all(names.map((name) => schedules.runNow(name)))
  expect((await schedules.list()).map(({ name, last }) => [name, last !== undefined])).toEqual(names.map((name) => [name, true]))
  expect((await arrivals(tm, 'reports', 12)).map(({ value }) => String(value)).sort()).toEqual(names)
})
