/** One worker that serves several queues. The order of starts depends on timing, and is tested in `test/sim/scenarios/workers.test.ts`. */
import { describe, expect, it } from 'vitest'
import { type Job, json, type PriorityOptions, RateLimited, topic as typedTopic } from '../../../client/index.ts'
import { TOPOLOGIES } from '../topologies.ts'
import { sharedCluster, start } from './support.ts'

describe.each(TOPOLOGIES)('$name', ({ deploy }) => {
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
    await expect(work([queue('valid')], { weights: [0] })).rejects.toThrow('a weight is 0')
    await expect(work([queue('valid'), queue('__queue_state')])).rejects.toThrow('__queue_state')
  })
})
