/** Batch handlers. Their timing and failovers are tested in `test/sim/scenarios/workers.test.ts`. */
import { once } from 'node:events'
import { describe, expect, it } from 'vitest'
import { type BatchHandler, type BatchJob, type BatchOptions, json, RateLimited, Reject, topic } from '../../../client/index.ts'
import { TOPOLOGIES } from '../topologies.ts'
import { sharedCluster, start, times } from './support.ts'

const at = (offset: number) => ({ partition: 0, offset: BigInt(offset) })

describe.each(TOPOLOGIES)('$name', ({ deploy }) => {
  const { cluster, fill, queue, totals } = sharedCluster(deploy)

  /** Runs the values as one batch. */
  async function run(name: string, values: string[], handler: BatchHandler<Buffer, number, number>, options: BatchOptions = {}) {
    await fill(name, values)
    const numbers = cluster().tm.queue(topic(name, { value: json<number>() }), { group: 'g', results: json<number>() })
    const defaults = { size: values.length, wait: '1h', retry: { backoff: '1h' }, onError() {} }
    return { numbers, stop: start((signal) => numbers.workBatch(handler, { ...defaults, ...options, signal })) }
  }

  it('fills batches from several partitions and responses, and releases an incomplete one when it stops', async () => {
    await fill('many', times(2410, String), 2)
    const sizes: number[] = []
    const stop = start((signal) => queue('many').workBatch((jobs) => sizes.push(jobs.length), { size: 1200, wait: '1h', signal }))
    await expect.poll(() => totals('many')).toMatchObject({ completed: 2400, leased: 10 })
    await stop()
    expect(sizes).toEqual([1200, 1200])
    expect(await totals('many')).toMatchObject({ ready: 10, failed: 0 })
  })

  it('fails single jobs, omits undecodable ones, and stores the results of the others', async () => {
    let last: BatchJob<Buffer, number> | undefined
    const { numbers } = await run('single', ['0', '{', '2', '3', '4', '5'], (jobs) => {
      last = jobs.at(-1)
      const errors: Record<string, Error> = { 2: new Error('later'), 3: new Reject('invalid'), 4: new RateLimited('1h') }
      return jobs.map((job) => (`${job.value}` in errors ? job.fail(errors[`${job.value}`]) : 10 + (job.value ?? 0)))
    })
    expect([await numbers.result(at(0)), await numbers.result(at(5))]).toEqual([10, 15])
    await expect(numbers.result(at(3))).rejects.toThrow('invalid')
    await expect.poll(() => totals('single')).toMatchObject({ failed: 3, deadLettered: 2, ready: 1, warnings: ['QUEUE_RATE_LIMITED'] })
    expect(() => last?.fail('late')).toThrow('already settled')
  })

  it('retries all jobs if the handler throws, except those that it has rejected', async () => {
    await run('thrown', times(3, String), ([first]) => {
      first?.fail(new Reject('invalid'))
      throw new Error('down')
    })
    await expect.poll(() => totals('thrown')).toMatchObject({ failed: 3, deadLettered: 1, completed: 0 })
  })

  it('rejects the jobs if the number of results is wrong', async () => {
    const { numbers } = await run('miscounted', times(2, String), () => [1])
    await expect(numbers.result(at(0))).rejects.toThrow('returned 1 results')
  })

  it('aborts the batch after the timeout', async () => {
    const aborted = Promise.withResolvers<unknown>()
    await run('slow', times(2, String), (_, { signal }) => once(signal, 'abort').then(() => aborted.resolve(signal.reason)), {
      timeout: 20,
    })
    expect(await aborted.promise).toMatchObject({ code: 'STALLED' })
    await expect.poll(() => totals('slow')).toMatchObject({ failed: 2, completed: 0 })
  })

  it('aborts only the signal of a cancelled job', async () => {
    const { numbers } = await run('cancelled', times(2, String), async (jobs, { signal }) => {
      const first = jobs[0] as BatchJob<Buffer, number>
      await Promise.all([
        once(first.signal, 'abort'),
        queue('cancelled')
          .cancel(at(0))
          .then(() => first.progress(1)),
      ])
      return [0, Number(signal.aborted)]
    })
    expect(await numbers.result(at(1))).toBe(0)
    await expect.poll(() => totals('cancelled')).toMatchObject({ cancelled: 1, completed: 1 })
  })

  it('commits only the output of the jobs that succeed', async () => {
    await fill('input', ['a', 'b', 'c'])
    await fill('output', [])
    start((signal) =>
      queue('input').workBatch(
        async (jobs) => {
          for (const { tx, value } of jobs) await tx.send('output', { value })
          jobs[1]?.fail(new Reject('invalid'))
        },
        { delivery: 'effectively-once', size: 3, wait: '1h', onError() {}, signal },
      ),
    )
    await expect.poll(() => totals('input')).toMatchObject({ completed: 2, deadLettered: 1 })
    const read = () => Array.fromAsync(cluster().tm.consumer('output', { start: 'earliest', end: 'now' }), ({ value }) => String(value))
    await expect.poll(read).toEqual(['a', 'c'])
  })

  it.each([
    [{ size: 0 }, 'size is 0'],
    [{ size: 10_001 }, 'expected 1 to 10000'],
    [{ wait: '2h' }, 'wait is'],
    [{ max: 5 }, 'max'],
  ])('refuses %j', (options, message) => expect(queue('any').workBatch(() => {}, options as BatchOptions)).rejects.toThrow(message))
})
