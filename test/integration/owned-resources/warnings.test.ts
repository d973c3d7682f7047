/** The health warnings for the ways in which only webhooks, only schedules or only delayed records are blocked. */
import { afterEach, beforeAll, describe, expect, it, vi } from 'vitest'
import { JobReader } from '../../../broker/queues/leader/job-reader.ts'
import { ScheduleReplay } from '../../../broker/schedules/schedule-replay.ts'
import { ScheduleShard } from '../../../broker/schedules/schedule-shard.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import { send } from '../routes/route-support.ts'
import { type Deployment, OPEN_NODE, TOPOLOGIES } from '../topologies.ts'
import { ALLOW_RECEIVERS, Receiver } from '../webhooks/push-support.ts'
import { LARGE, metricOf, warningsAbout } from './features.ts'

afterEach(() => void vi.restoreAllMocks())

function failWithDamage(): never {
  throw new TidemarkError('CORRUPT_LOG', 'the test has damaged the log')
}

function untilWarned(cluster: Deployment, name: string, ...patterns: readonly string[]): Promise<void> {
  return expect.poll(() => warningsAbout(cluster, name), { interval: 20 }).toEqual(patterns.map((one) => expect.stringMatching(one)))
}

describe.each(TOPOLOGIES)('$name', ({ deploy }) => {
  let cluster: Deployment
  beforeAll(async () => {
    cluster = await deploy({ shared: true, settings: ALLOW_RECEIVERS })
    return () => cluster.close()
  })

  /** Creates a topic and a webhook with this name. */
  async function webhookNamed(name: string): Promise<Receiver> {
    const receiver = await Receiver.start()
    await cluster.createTopic(name, { partitions: 1 })
    await cluster.tm.admin.push.create(name, { topic: name, url: receiver.url })
    return receiver
  }

  it('a webhook that its endpoint has paused is blocked, and one that a user has paused is not', async () => {
    const { push } = cluster.tm.admin
    const receiver = await webhookNamed('gone')
    receiver.reply = (_, response) => void response.writeHead(receiver.received.length === 1 ? 410 : 200).end()
    await send(cluster.tm, 'gone', 'one')
    await untilWarned(cluster, 'gone', '^WEBHOOK_BLOCKED: .*410 Gone')
    await push.resume('gone')
    await receiver.count(2)
    await push.pause('gone')
    await cluster.untilInSync()
    expect(await warningsAbout(cluster, 'gone')).toEqual([])
  })

  it('a webhook warns while it backs off from its endpoint', async () => {
    const receiver = await webhookNamed('busy')
    receiver.reply = (_, response) => void response.writeHead(receiver.received.length === 1 ? 503 : 200, { 'retry-after': '300' }).end()
    await send(cluster.tm, 'busy', 'one')
    await untilWarned(cluster, 'busy', '^WEBHOOK_FAILING: webhook busy is backing off')
    await cluster.tm.admin.push.resume('busy')
    await untilWarned(cluster, 'busy')
  })

  it('a webhook is blocked while its records cannot be read', async () => {
    const receiver = await webhookNamed('unreadable')
    const scan = vi.spyOn(JobReader.prototype, 'scan').mockImplementation(failWithDamage)
    await send(cluster.tm, 'unreadable', 'one')
    await untilWarned(cluster, 'unreadable', '^WEBHOOK_BLOCKED: .*damaged the log')
    scan.mockRestore()
    await receiver.count(1)
    await untilWarned(cluster, 'unreadable')
  })

  it('a schedule is blocked while its runs cannot be stored', async () => {
    const { schedules } = cluster.tm.admin
    await cluster.createTopic('ticks', { partitions: 1 })
    await schedules.create('ticking', { cron: '* * * * * *', to: 'ticks', value: 'tick' })
    const write = vi.spyOn(ScheduleShard.prototype, 'writeSchedule').mockImplementation(failWithDamage)
    await untilWarned(cluster, 'ticking', '^SCHEDULE_BLOCKED: .*its run cannot be stored')
    write.mockRestore()
    await untilWarned(cluster, 'ticking')
    await schedules.delete('ticking')
  })

  it('a rejected delayed record warns until it is cancelled', async () => {
    const { admin } = cluster.tm
    await cluster.createTopic('strict', { partitions: 1 })
    await admin.schedules.create('large', { cron: '0 0 29 2 *', to: 'strict', value: LARGE })
    await admin.alterConfigs('strict', { set: { 'max.message.bytes': '2KiB' } })
    await cluster.untilInSync()
    await admin.schedules.runNow('large')
    await untilWarned(cluster, 'strict', '^DELAYED_RECORDS_BLOCKED: .*the topic rejects a record')
    expect(await admin.delayed.cancel('strict', { all: true })).toMatchObject({ cancelled: 1 })
    expect(await warningsAbout(cluster, 'strict')).toEqual([])
  })

  it('delayed records are blocked while their delivery keeps failing', async () => {
    await cluster.createTopic('stuck', { partitions: 1 })
    const begin = vi.spyOn(ScheduleShard.prototype, 'begin').mockImplementation(failWithDamage)
    await cluster.tm.producer().send('stuck', { value: 'one', delay: 1 })
    await untilWarned(cluster, 'stuck', '^DELAYED_RECORDS_BLOCKED: .*damaged the log')
    begin.mockRestore()
    await untilWarned(cluster, 'stuck')
  })
})

it('a node warns while it cannot load its schedules', async () => {
  const cluster = await OPEN_NODE.deploy()
  await cluster.createTopic('ticks', { partitions: 1 })
  await cluster.tm.admin.schedules.create('yearly', { cron: '@yearly', to: 'ticks', value: 'tick' })
  const replay = vi.spyOn(ScheduleReplay.prototype, 'apply').mockImplementation(failWithDamage)
  await cluster.restart()
  await untilWarned(cluster, '__scheduled', '^BACKGROUND_TASK_FAILING: .*shard-load for __scheduled-.*cannot be read')
  const gauge = 'tidemark_background_task_failing{task="shard-load"}'
  expect(await metricOf(cluster, gauge)).toBe(1)
  replay.mockRestore()
  await untilWarned(cluster, '__scheduled')
  expect(await metricOf(cluster, gauge)).not.toBeGreaterThan(0)
})

it('limits.group_metrics does not hide a blocked webhook or schedule', async () => {
  const cluster = await OPEN_NODE.deploy({ settings: ALLOW_RECEIVERS, limits: { groupMetricsMax: 1 } })
  const { admin } = cluster.tm
  const { url } = await Receiver.start()
  for (const name of ['a', 'b', 'c']) {
    await cluster.createTopic(name, { partitions: 1 })
    await admin.push.create(name, { topic: name, url })
    await admin.schedules.create(name, { cron: '@yearly', to: name, value: 'tick' })
  }
  await admin.deleteTopic('b')
  for (const series of ['tidemark_push_blocked{subscription=', 'tidemark_schedule_blocked{schedule=']) {
    await expect.poll(() => metricOf(cluster, `${series}"b"`)).toBe(1)
    expect(await metricOf(cluster, `${series}"a"`)).toBe(Number.NEGATIVE_INFINITY)
  }
})
