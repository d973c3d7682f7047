/** Which job starts next: priorities, fairness between keys and the pause of a key. Also finding the jobs of a key. */
import { describe, expect, it } from 'vitest'
import { RateLimited, Reject } from '../../../client/index.ts'
import { TOPOLOGIES, shareCluster } from '../topologies.ts'
import { failureOf, newQueue, startWorker, textQueue, times, warningsOf } from './job-support.ts'

describe.each(TOPOLOGIES)('$name', ({ deploy, isSecured }) => {
  const shared = shareCluster(deploy)

  /** A queue with more jobs of the key `big` than one round reads. */
  async function backlogged(name: string, count = 25_000) {
    const queue = await newQueue(shared(), name)
    const records = times(count, () => ({ key: 'big', value: 'big' }))
    await shared().tm.producer().send(name, records)
    return queue
  }

  it('starts urgent jobs before a backlog, by priority and then in order, however they were added', async () => {
    const { tm } = shared()
    const queue = await backlogged('urgent')
    await queue.add('1a', { priority: 1 })
    await queue.add('255', { priority: 255, id: 'x' })
    await tm.transaction((tx) => tx.add(queue, '9', { priority: 9 }))
    await tm.producer().send('urgent', { value: '1b', headers: { 'tidemark-job-priority': '1' } })
    const late = await queue.add('5', { priority: 5, delay: '1d' })
    await queue.runNow(late)
    const worker = startWorker(queue, { limits: { concurrency: 1 } })
    await expect.poll(() => worker.started.length).toBeGreaterThan(6)
    expect(worker.started.slice(0, 6)).toEqual(['255', '9', '5', '1a', '1b', 'big'])
    expect(await queue.result(await queue.add('live', { priority: 1 }))).toBe('LIVE')
    expect(worker.started.length).toBeLessThan(5000)
  })

  it('runs each job once when the queue reaches the urgent jobs that it has finished', async () => {
    const queue = await backlogged('reached', 12_000)
    const ids = await Promise.all(times(300, (at) => queue.add(`j${at}`, { priority: at % 3 })))
    const worker = startWorker(queue, { concurrency: 200 })
    await Promise.all(ids.map((id) => queue.result(id)))
    await expect.poll(() => shared().tm.admin.queues.describe({ topic: 'reached' })).toMatchObject([{ ready: 0, completed: 12_300 }])
    expect(worker.started).toHaveLength(12_300)
  })

  it('does not let a priority break the order of a key', async () => {
    const queue = await newQueue(shared(), 'ordered')
    const ids = await Promise.all(times(4, (priority) => queue.add(String(priority), { key: 'k', priority })))
    const worker = startWorker(queue, { ordering: 'key', concurrency: 4 })
    await queue.result(ids[3]!)
    expect(worker.started).toEqual(['0', '1', '2', '3'])
  })

  it.each([
    ['per-key', { limits: { perKey: 1, rate: '500/s' } }],
    ['rate-per-key', { limits: { ratePerKey: '1000/s', concurrency: 1 } }],
  ])("starts each small key within one turn behind a large key's backlog (%s)", async (name, options) => {
    const queue = await backlogged(name)
    const ids = await Promise.all(times(20, (at) => queue.add('small', { key: `k${at}` })))
    const worker = startWorker(queue, options)
    await Promise.all(ids.map((id) => queue.result(id)))
    expect(worker.started.lastIndexOf('small')).toBeLessThanOrEqual(20)
  })

  it('delivers the jobs of one response in the order of their turns', async () => {
    const queue = await backlogged('fair')
    await Promise.all(times(20, (at) => queue.add('small', { key: `k${at}` })))
    const values: unknown[] = []
    for await (const { value } of queue.receive({ fair: true, max: 100 })) if (values.push(value) === 22) break
    expect(values).toEqual(['big', ...times(20, () => 'small'), 'big'])
  })

  it('gives a lone key every slot of a fair worker', async () => {
    const queue = await backlogged('lone', 20)
    const worker = startWorker(queue, { fair: true, concurrency: 8 }, () => new Promise(() => {}))
    await expect.poll(() => worker.started).toHaveLength(8)
  })

  it('pauses only the key of a rate-limited job, warns, and resumes on request without using an attempt', async () => {
    const { tm } = shared()
    const queue = await newQueue(shared(), 'paused')
    const ids = await Promise.all(['a', 'a', 'b', 'a', 'b'].map((key, at) => queue.add(`${key}${at}`, { key })))
    const worker = startWorker(queue, { retry: { attempts: 1 } }, () => {
      if (worker.started.length === 1) throw new RateLimited('1h', { scope: 'key' })
    })
    await queue.result(ids[4]!)
    expect(worker.started).toEqual(['a0', 'b2', 'b4'])
    expect(await warningsOf(tm, 'paused')).toMatch(/QUEUE_RATE_LIMITED.*1 of its keys/)
    await tm.admin.queues.retryNow({ topic: 'paused', group: 'g' })
    await queue.result(ids[3]!)
    expect(worker.started.slice(3)).toEqual(['a0', 'a1', 'a3'])
  })

  it('refuses contradictory limits', async () => {
    const queue = textQueue(shared().tm, 'contradictory')
    const failure = (options: object) => failureOf(queue.work(() => '', options))
    expect(await failure({ limits: { rate: '1/s', ratePerKey: '2/s' } })).toMatch(/^USAGE.*ratePerKey .* is higher than limits.rate/)
    expect(await failure({ fair: false, limits: { perKey: 1 } })).toMatch(/^USAGE.*keys always take turns/)
    expect(await failure({ limits: { ratePerKey: 5 } })).toMatch(/^USAGE.*limits.ratePerKey is 5/)
    expect(() => new RateLimited('1s', { scope: 'tenant' as never })).toThrow(/scope/)
  })

  it("finds a key's jobs in each state across queues, and names the largest backlogs", async () => {
    const { tm } = shared()
    const [orders, mails] = [await newQueue(shared(), 'orders', { partitions: 3 }), await backlogged('mails', 12_000)]
    const add = (value: string, options = {}) => orders.add(value, { key: '4711', ...options })
    const [done, failed, running] = [await add('done'), await add('failed'), await add('running', { id: 'r' })]
    const [blocked, delayed] = [await add('blocked', { after: [running] }), await add('delayed', { delay: '1d' })]
    await orders.cancel(await add('cancelled', { delay: '1d' }))
    const waiting = await mails.add('waiting', { key: '4711' })
    await mails.add('keyless')
    const worker = startWorker(orders, {}, ({ value }) => {
      if (value === 'failed') throw new Reject('declined')
      return value === 'running' ? new Promise(() => {}) : undefined
    })
    await orders.result(done)
    await expect.poll(() => worker.started).toContain('running')
    const find = async (options = {}) => (await tm.admin.queues.find({ key: '4711', ...options })).map(({ id, state }) => `${state} ${id}`)
    const expected = [`delayed ${delayed}`, `failed ${failed}`, `running ${running}`, `waiting ${waiting}`, `waiting ${blocked}`]
    await expect.poll(async () => (await find()).sort()).toEqual(expected)
    expect(await find({ topic: 'mails' })).toEqual([`waiting ${waiting}`])
    expect(await tm.admin.queues.backlogsByKey({ topic: 'mails', group: 'g' }, { max: 2 })).toMatchObject([
      { key: Buffer.from('big'), jobs: 12_000 },
      { key: Buffer.from('4711'), jobs: 1 },
    ])
    if (!isSecured) return
    const { token } = await shared().createUser('clerk', [
      { operation: 'read', topic: 'mails*' },
      { operation: 'describe', topic: 'orders' },
      { operation: 'describe', group: 'g' },
    ])
    const { queues } = (await shared().connect({ auth: { token } })).admin
    expect(await queues.find({ key: '4711' })).toMatchObject([{ id: waiting }])
    expect(await failureOf(queues.find({ key: '4711', topic: 'orders' }))).toMatch(/^TOPIC_AUTHORIZATION_FAILED/)
  })
})
