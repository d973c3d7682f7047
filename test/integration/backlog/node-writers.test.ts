/** Routes, delayed records, schedules, dead letters and redrives wait for a full partition, and drop nothing. */
import { describe, expect, it } from 'vitest'
import { eventually, TOPOLOGIES } from '../topologies.ts'
import { numbers, records, useLimited } from './support.ts'

describe.each(TOPOLOGIES)('$name', ({ deploy }) => {
  const limited = useLimited(deploy)

  it('a route fills its target to the limit, and keeps copying to other partitions', async () => {
    const [source, target] = [await limited('source', 1000, 20), await limited('target', 5, 0)]
    const { tm } = source.cluster
    await tm.admin.routes.create('copy', { from: source.name, to: target.name, start: 'earliest' })
    await eventually(async () => expect(await target.values()).toEqual(numbers(5)))
    await tm.producer().send(source.name, records(3, 1))
    await eventually(async () => expect(await target.values(1)).toEqual(numbers(3)))
    await target.untilBacklog(5)
    await target.finish(23)
    expect(await target.values()).toEqual(numbers(20))
  })

  it('delayed records keep their due order, and do not block other partitions', async () => {
    const topic = await limited('delayed', 4)
    const producer = topic.cluster.tm.producer()
    await producer.send(
      topic.name,
      records(12)
        .map((record, at) => ({ ...record, delay: 100 + 20 * at }))
        .reverse(),
    )
    await topic.untilRefused()
    await producer.send(topic.name, { value: 'other', partition: 1, delay: 400 })
    await eventually(async () => expect(await topic.values(1)).toEqual(['other']))
    await topic.untilBacklog(4)
    await topic.finish(17)
    expect(await topic.values()).toEqual([...numbers(4), ...numbers(12)])
  })

  it('the runs of a schedule wait', async () => {
    const topic = await limited('scheduled', 1)
    const { tm } = topic.cluster
    await tm.producer().send(topic.name, records(1, 1))
    await tm.admin.schedules.create('yearly', { cron: '0 0 29 2 *', to: topic.name, value: 'run' })
    for (const _ of numbers(3)) await tm.admin.schedules.runNow('yearly')
    const all = async () => [...(await topic.values()), ...(await topic.values(1))].sort()
    expect(await all()).toEqual(['0', '0'])
    await topic.finish(5)
    expect(await all()).toEqual(['0', '0', 'run', 'run', 'run'])
  })

  it('dead letters wait until earlier ones are dropped', async () => {
    const [topic, dead] = [await limited('failed', 10, 2), await limited('failed.g.dead', 1, 0)]
    await topic.finish(1, 'g', 'reject')
    await dead.untilBacklog(1)
    await topic.finish(1, 'g', 'reject')
    await dead.untilRefused()
    await topic.untilBacklog(1)
    await topic.cluster.tm.admin.queues.deadLetters.drop({ topic: topic.name, group: 'g' })
    await topic.untilBacklog(0)
    expect(await dead.values()).toEqual(numbers(2))
  })

  it('a redrive stops at the limit, and continues when there is room', async () => {
    const topic = await limited('redriven', 8)
    await topic.finish(8, 'g', 'reject')
    await topic.untilBacklog(0)
    await topic.set({ 'backlog.max.records': '3' })
    const redriven = topic.cluster.tm.admin.queues.deadLetters.redrive({ topic: topic.name, group: 'g' })
    await topic.untilRefused()
    await topic.untilBacklog(3)
    await topic.finish(8)
    expect(await redriven).toMatchObject({ count: 8 })
    expect(await topic.values()).toEqual([...numbers(8), ...numbers(8)])
  })
})
