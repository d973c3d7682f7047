/** Delayed records and jobs in transactions. */
import { describe, expect, it } from 'vitest'
import type { Tidemark, Transaction } from '../../../client/index.ts'
import { SCHEDULED_TOPIC } from '../../../protocol/naming/internal-topics.ts'
import { Bucket } from '../archive/archive-support.ts'
import { numbers } from '../cluster-support.ts'
import { failureOf, newQueue, startWorker } from '../jobs/job-support.ts'
import { arrivals, deliveredValues, textsOf } from '../schedules/schedule-support.ts'
import { type Deployment, SECURED_CLUSTER, shareCluster, TOPOLOGIES } from '../topologies.ts'
import { committedValues } from './support.ts'

const ABORT = new Error('the application aborts')

async function stagedCount(cluster: Deployment): Promise<number> {
  const running = cluster.nodes.filter((node) => node.running !== undefined)
  const pages = running.map(async (node) => (await fetch(cluster.url('/metrics', node), { headers: { ...cluster.user?.headers } })).text())
  return (await Promise.all(pages)).reduce((sum, page) => sum + Number(/^tidemark_delayed_records_staged (\d+)/m.exec(page)?.[1] ?? 0), 0)
}

/** Starts a transaction that writes its records at once, and stays open until the returned function is called. */
async function leaveOpen(cluster: Deployment, send: (tx: Transaction) => Promise<unknown>, tm: Tidemark = cluster.tm) {
  const before = await stagedCount(cluster)
  const { promise, resolve, reject } = Promise.withResolvers<void>()
  const ended = tm.transaction((tx) => send(tx).then(() => promise), { bufferBytes: 1 })
  ended.catch(() => {})
  await expect.poll(() => stagedCount(cluster)).toBeGreaterThan(before)
  return (end: 'commit' | 'abort'): Promise<void> => {
    if (end === 'commit') resolve()
    else reject(ABORT)
    return ended
  }
}

describe.each(TOPOLOGIES)('$name', ({ deploy }) => {
  const shared = shareCluster(deploy)

  it('delivers the delayed records of a commit once, in order and not early, beside its immediate ones', async () => {
    const { tm } = shared()
    await shared().createTopic('reminders', { partitions: 1 })
    const sentMs = Date.now()
    await tm.transaction(async (tx) => {
      for (const value of numbers(2500)) void tx.send('reminders', { key: 'k', value, delay: 500 })
      await tx.send('reminders', { value: 'now' })
    })
    expect(await deliveredValues(tm, 'reminders')).toEqual(['now', ...numbers(2500)])
    expect((await arrivals(tm, 'reminders', 2))[1]?.timestamp).toBeGreaterThanOrEqual(sentMs + 500)
  })

  it('hides and keeps back the records of an open transaction, even when they are due, and an abort leaves nothing', async () => {
    const { tm } = shared()
    await shared().createTopic('timers', { partitions: 1 })
    const aborted = await leaveOpen(shared(), (tx) => tx.send('timers', { value: 'aborted', delay: 1 }))
    const committed = await leaveOpen(shared(), (tx) => tx.send('timers', { value: 'committed', deliverAt: Date.now() + 200 }))
    await tm.producer().send('timers', { value: 'plain', delay: 300 })
    expect(await deliveredValues(tm, 'timers')).toEqual(['plain'])
    expect(await Array.fromAsync(tm.admin.delayed.list('timers'))).toEqual([])
    await expect(aborted('abort')).rejects.toBe(ABORT)
    await committed('commit')
    expect(await deliveredValues(tm, 'timers')).toEqual(['plain', 'committed'])
    await expect.poll(() => stagedCount(shared())).toBe(0)
  })

  it('adds delayed jobs whose ids work for the status, dependencies, runNow and cancel', async () => {
    const queue = await newQueue(shared(), 'orders', { partitions: 3 })
    const [timer, dependent, cancelled] = await shared().tm.transaction(async (tx) => {
      const id = await tx.add(queue, 'timer', { delay: '1d' })
      return [id, await tx.add(queue, 'ship', { after: [id] }), await tx.add(queue, 'never', { delay: '1d' })] as const
    })
    const worker = startWorker(queue)
    expect(await queue.status(timer)).toMatchObject({ state: 'delayed' })
    expect(await queue.status(dependent)).toMatchObject({ state: 'waiting', waitingFor: [timer] })
    expect(await queue.cancel(cancelled)).toBe(true)
    await queue.runNow(timer)
    expect(await queue.result(dependent)).toBe('SHIP')
    expect(worker.started).toEqual(['timer', 'ship'])
  })

  it('commits the timer of a handler with its job, and not that of a failed attempt', async () => {
    const { tm } = shared()
    const queue = await newQueue(shared(), 'carts')
    await shared().createTopic('nudges', { partitions: 1 })
    const stop = new AbortController()
    const working = queue.work(
      async ({ attempt }, { tx }) => {
        await tx.send('nudges', { value: `attempt ${attempt}`, delay: 50 })
        if (attempt === 1) throw ABORT
        return 'done'
      },
      { delivery: 'effectively-once', retry: { backoff: 0 }, onError() {}, signal: stop.signal },
    )
    await queue.result(await queue.add('cart'))
    expect(await deliveredValues(tm, 'nudges')).toEqual(['attempt 2'])
    stop.abort()
    await working
  })

  it('commits the timers of 100 concurrent transactions', async () => {
    const { tm } = shared()
    await shared().createTopic('many', { partitions: 1 })
    await Promise.all(numbers(100).map((value) => tm.transaction((tx) => tx.send('many', { value, delay: 10 }))))
    expect((await deliveredValues(tm, 'many')).toSorted()).toEqual(numbers(100).toSorted())
  })

  it('fails as a whole if a delayed record is invalid, or its topic is recreated', async () => {
    const { tm } = shared()
    for (const name of ['partial', 'recreated']) await shared().createTopic(name, { partitions: 1 })
    const invalid = tm.transaction(async (tx) => {
      await tx.send('partial', [{ value: 'now' }, { value: 'later', delay: 1 }])
      await tx.send('recreated', { value: 'nowhere', partition: 7, delay: 1 })
    })
    await expect(invalid).rejects.toMatchObject({ code: 'UNKNOWN_PARTITION', outcome: 'failed' })
    const end = await leaveOpen(shared(), (tx) => tx.send('recreated', { value: 'old', delay: 1 }))
    await tm.admin.deleteTopic('recreated')
    await shared().createTopic('recreated', { partitions: 1 })
    await shared().untilInSync()
    await expect(end('commit')).rejects.toMatchObject({ outcome: 'failed', message: expect.stringContaining('was deleted') })
    await expect.poll(() => stagedCount(shared())).toBe(0)
    expect([await deliveredValues(tm, 'partial'), await deliveredValues(tm, 'recreated')]).toEqual([[], []])
  })

  it('restores the timers of committed transactions, and none of an open one', async () => {
    const options = new Bucket().options()
    const lost = await deploy(options)
    await lost.createTopic('timers', { partitions: 1 })
    await lost.tm.transaction((tx) => tx.send('timers', { value: 'committed', delay: '1h' }))
    const end = await leaveOpen(lost, (tx) => tx.send('timers', { value: 'open', delay: '1h' }))
    await lost.admin.admin.archive.createPoint()
    const until = new Date()
    await expect(end('abort')).rejects.toBe(ABORT)
    await Promise.all([lost.tm.close(), lost.admin.close()])
    await Promise.all(lost.nodes.map((node) => node.discard()))
    const cluster = await deploy(options)
    await cluster.admin.admin.archive.restoreCluster({ until })
    await cluster.untilInSync()
    expect(await cluster.admin.admin.describeCluster()).toMatchObject({ featureLevel: 9 })
    expect(textsOf(await Array.fromAsync(cluster.tm.admin.delayed.list('timers')))).toEqual(['committed'])
    await expect.poll(() => stagedCount(cluster)).toBe(0)
  })
})

describe('three secured nodes', () => {
  it('commits a timer whose leader has stopped, in a topic that has grown', async () => {
    const cluster = await SECURED_CLUSTER.deploy({ failover: true })
    await cluster.createTopic('timers', { partitions: 1 })
    const end = await leaveOpen(cluster, (tx) => tx.send('timers', { key: 'k', value: 'timer', delay: 100 }))
    const sizes = await cluster.admin.admin.offsets(SCHEDULED_TOPIC)
    const leader = await cluster.leaderOf(SCHEDULED_TOPIC, sizes.find(({ highWatermark }) => highWatermark > 0n)?.partition)
    await cluster.tm.admin.growTopic('timers', 3)
    await leader.stop()
    await end('commit')
    expect(await deliveredValues(cluster.tm, 'timers')).toEqual(['timer'])
  })

  it('needs write on the topic, both to store a timer and to commit it', async () => {
    const cluster = await SECURED_CLUSTER.deploy()
    for (const name of ['timers', 'other']) await cluster.createTopic(name, { partitions: 1 })
    const grant = { operation: 'write', topic: 'timers' } as const
    const { token } = await cluster.createUser('writer', [grant, { operation: 'describe', topic: '*' }])
    const tm = await cluster.connect({ auth: { token } })
    expect(await failureOf(tm.transaction((tx) => tx.send('other', { value: 'denied', delay: 1 })))).toMatch(/^TOPIC_AUTHORIZATION_FAILED/)
    const end = await leaveOpen(cluster, (tx) => tx.send('timers', { value: 'revoked', delay: 1 }), tm)
    await cluster.admin.admin.rules.remove([{ ...grant, user: 'writer' }])
    await cluster.untilInSync()
    expect(await failureOf(end('commit'))).toMatch(/^TOPIC_AUTHORIZATION_FAILED/)
    await expect.poll(() => stagedCount(cluster)).toBe(0)
    expect([await deliveredValues(cluster.tm, 'timers'), await committedValues(cluster.tm, 'other')]).toEqual([[], []])
  })
})
