/** One worker that serves several queues. The order of starts depends on timing, and is tested in `test/sim/scenarios/workers.test.ts`. */
import { describe, expect, it } from 'vitest'
import { type Job, json, type PriorityOptions, RateLimited, topic as typedTopic } from '../../../client/index.ts'
import { TOPOLOGIES } from '../topologies.ts'
import { sharedCluster, start } from './support.ts'

describe.each(TOPOLOGIES)('$name', ({ deploy, isSecured }) => {
  const { cluster, fill, send, queue, totals } = sharedCluster(deploy)
  let testCount = 0

  /** Serves a queue of jobs `H` and a queue of jobs `l`. */
  async function serve(counts: [number, number], options: PriorityOptions, handler?: (job: Job<Buffer, Buffer>) => unknown) {
    const [high, low] = [`high-${++testCount}`, `low-${testCount}`]
    await fill(high, 'H'.repeat(counts[0]).split(''), 3)
    await fill(low, 'l'.repeat(counts[1]).split(''), 2)
    const started: string[] = []
    const recording = (job: Job<Buffer, Buffer>): unknown => {
      started.push(String(job.value))
      return handler?.(job)
    }
    const stop = start((signal) => cluster().tm.work([queue(high), queue(low)], recording, { ...options, signal }))
    return { high, low, started, stop }
  }

  it('shares one concurrency, and releases the waiting jobs of all queues when it stops', async () => {
    const gate = Promise.withResolvers<void>()
    const { high, low, started, stop } = await serve([0, 2], { concurrency: 3 }, () => gate.promise)
    await expect.poll(() => started.length).toBe(2)
    await send(high, ['H', 'H', 'H'], 3)
    await expect.poll(() => started.length).toBe(3)
    const stopped = stop()
    gate.resolve()
    await stopped
    expect(await totals(high)).toMatchObject({ completed: 1, ready: 2, failed: 0 })
    expect(await totals(low)).toMatchObject({ completed: 2 })
  })

  it('serves the other queues while one is rate-limited', async () => {
    const limited = ({ value }: Job<Buffer, Buffer>) => String(value) === 'H' && Promise.reject(new RateLimited('1h'))
    const { high, low } = await serve([9, 9], {}, limited)
    await expect.poll(() => totals(low)).toMatchObject({ completed: 9 })
    await expect.poll(() => totals(high)).toMatchObject({ ready: 9, failed: 0, warnings: ['QUEUE_RATE_LIMITED'] })
  })

  it.each([
    [{ concurrency: 3 }, 3],
    [{ rate: '1/h' }, 1],
  ])('shares the limit %j between queues and connections', async (limits, count) => {
    const gate = Promise.withResolvers<void>()
    const options = { concurrency: 8, limits, sharedLimits: true, closeTimeout: 0 }
    const { high, low, started } = await serve([0, 6], options, () => gate.promise)
    await expect.poll(() => started.length).toBe(count)
    const other = await cluster().connect()
    const queues = [high, low].map((name) => other.queue(name, { group: 'g' }))
    start((signal) => other.work(queues, ({ value }) => started.push(String(value)), { ...options, signal }))
    await send(high, ['H', 'H', 'H'], 3)
    await expect(
      queue(high)
        .receive({ limits, signal: AbortSignal.timeout(500) })
        .next(),
    ).rejects.toMatchObject({ code: 'CANCELLED' })
    expect(started).toHaveLength(count)
    gate.resolve()
    if ('concurrency' in limits) await expect.poll(() => started.length).toBe(9)
  })

  it('pauses all queues with sharedLimits', async () => {
    const { high, low, started } = await serve([9, 9], { sharedLimits: true }, () => Promise.reject(new RateLimited('1h')))
    for (const topic of [high, low])
      await expect.poll(() => totals(topic)).toMatchObject({ leased: 0, failed: 0, warnings: ['QUEUE_RATE_LIMITED'] })
    expect(started).toHaveLength(1)
  })

  it('warns if workers share the limits of a queue with different queues', async () => {
    const options = { sharedLimits: true, limits: { concurrency: 5 } }
    const { high, low, started, stop } = await serve([0, 2], options)
    await expect.poll(() => started.length).toBe(2)
    await stop()
    await send(low, ['l'])
    const warned = Promise.withResolvers<string>()
    start((signal) => cluster().tm.work([queue(low), queue(high)], () => {}, { ...options, onWarning: warned.resolve, signal }))
    expect(await warned.promise).toContain('different first queues')
  })

  it('validates and authorizes the queues that share limits', async () => {
    await fill('own', [])
    const request = async (topics: string[], headers = {}) => {
      const policy = { sharedBy: topics.map((topic) => ({ topic, group: 'g' })) }
      const body = JSON.stringify({ topic: 'own', group: 'g', worker: 'w', order: 'JOB_ORDER_FROM_SHARED_POLICY', policy })
      const init = { method: 'POST', headers: { 'content-type': 'application/json', ...headers }, body }
      return (await cluster().fetch('/tidemark.v1.Queues/Work', init)).text()
    }
    expect(await request(['other'])).toContain('must include the queue')
    expect(await request(Array.from({ length: 101 }, () => 'own'))).toContain('101')
    expect(await request(['__queue_state', 'own'])).toContain('__queue_state')
    if (!isSecured) return
    const { headers } = await cluster().createUser('guest', [
      { operation: 'all', topic: 'own' },
      { operation: 'all', group: 'g' },
    ])
    expect(await request(['other', 'own'], headers)).toContain('TOPIC_AUTHORIZATION_FAILED')
  })

  it('stores the results of typed queues', async () => {
    const { tm } = cluster()
    const topics = ['typed-a', 'typed-b'].map((name) => typedTopic(name, { value: json<number>() }))
    for (const { name } of topics) await fill(name, ['21'])
    const queues = topics.map((one) => tm.queue(one, { group: 'g', results: json<number>() }))
    start((signal) => tm.work(queues, ({ value }) => 2 * (value ?? 0), { weights: [2, 1], signal }))
    expect(await Promise.all(queues.map((one) => one.result({ partition: 0, offset: 0n })))).toEqual([42, 42])
  })

  it('refuses invalid arguments, and stops all queues when one fails', async () => {
    await fill('valid', [])
    const work = (queues: unknown, options?: object) => cluster().tm.work(queues as [], () => {}, options)
    const foreign = (await cluster().connect()).queue('valid', { group: 'g' })
    for (const queues of [[], ['valid'], queue('valid'), [foreign]])
      await expect(work(queues)).rejects.toThrow('array of one or more queues')
    await expect(work([queue('valid')], { weights: [1, 2] })).rejects.toThrow('one number for each')
    await expect(work([queue('valid')], { sharedLimits: { rate: '1/s' } })).rejects.toThrow('true or false')
    await expect(work([queue('valid')], { weights: [0] })).rejects.toThrow('a weight is 0')
    await expect(work([queue('valid'), queue('__queue_state')])).rejects.toThrow('__queue_state')
  })
})
