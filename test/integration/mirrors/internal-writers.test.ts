/** The writers inside a node cannot write to a mirrored topic, and lose nothing while they wait for its promotion. */
import { describe, expect, it } from 'vitest'
import { contentOf, produce } from '../archive/archive-support.ts'
import { OPEN_NODE, shareCluster, TOPOLOGIES } from '../topologies.ts'
import { mirrorPair } from './support.ts'

describe.each(TOPOLOGIES)('$name', ({ deploy }) => {
  const [from, to] = [shareCluster(OPEN_NODE.deploy), shareCluster(deploy)]
  const valuesOf = async (topic: string) => (await contentOf(to().tm, topic)).map(({ value }) => value)

  /** Returns a function that checks that the copy is unchanged, and promotes it. */
  async function mirror(name: string): Promise<() => Promise<void>> {
    const { mirrors, create, write, untilCopied } = await mirrorPair(from(), to(), name)
    await write('copied')
    await create()
    await untilCopied()
    return async () => expect(await mirrors.promote(name, { force: true })).toMatchObject([{ endOffset: 1n }])
  }

  async function rejectOneJob(topic: string): Promise<void> {
    for await (const job of to().tm.queue(topic, { group: 'g' }).receive()) return await job.reject('failed')
  }

  it('a route', async () => {
    const [promote, { tm }] = [await mirror('routed'), to()]
    await to().createTopic('input', { partitions: 1 })
    await produce(tm, 'input', ['local'])
    await tm.admin.routes.create('route', { from: 'input', to: 'routed', start: 'earliest' })
    await expect.poll(() => tm.admin.routes.list()).toMatchObject([{ error: expect.stringContaining('read-only mirror') }])
    await promote()
    await expect.poll(() => valuesOf('routed')).toEqual(['copied', 'local'])
  })

  it('a redrive', async () => {
    const [promote, { deadLetters }, queue] = [await mirror('jobs'), to().tm.admin.queues, { topic: 'jobs', group: 'g' }]
    await rejectOneJob('jobs')
    await expect.poll(() => deadLetters.list(queue)).toMatchObject({ count: 1 })
    await expect(deadLetters.redrive(queue)).rejects.toThrow('read-only mirror')
    await promote()
    await expect.poll(() => deadLetters.redrive(queue).then(() => valuesOf('jobs'))).toEqual(['copied', 'copied'])
  })

  it('a dead letter', async () => {
    const [promote, { tm }] = [await mirror('failures'), to()]
    await to().createTopic('emails', { partitions: 1, configs: { 'jobs.dead.letter.topic': 'failures' } })
    await produce(tm, 'emails', ['local'])
    await rejectOneJob('emails')
    await expect
      .poll(async () => (await tm.admin.queues.describe({ topic: 'emails' }))[0]?.warnings[0]?.message)
      .toContain('read-only mirror')
    await promote()
    await expect.poll(() => valuesOf('failures')).toContain('local')
  })

  it('a delayed record and a schedule', async () => {
    const [promote, { tm }] = [await mirror('timed'), to()]
    const delay = () => tm.producer().send('timed', { value: 'local', delay: 100 })
    const schedule = () => tm.admin.schedules.create('yearly', { cron: '@yearly', to: 'timed', value: 'x' })
    for (const request of [delay, schedule]) await expect(request()).rejects.toThrow('read-only mirror')
    await promote()
    await Promise.all([delay(), schedule()])
    await expect.poll(() => valuesOf('timed')).toEqual(['copied', 'local'])
  })
})
