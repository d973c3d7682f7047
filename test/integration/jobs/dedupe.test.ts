/** The deduplication of jobs. */
import { describe, expect, it } from 'vitest'
import { Reject } from '../../../client/index.ts'
import { TOPOLOGIES, shareCluster } from '../topologies.ts'
import { endOffsetOf, failureOf, newQueue, queueSettings, startWorker, textQueue, times, warningsOf } from './job-support.ts'

const recordOf = (value: string, dedupe: string, timestamp = Date.now()) => ({
  value,
  timestamp,
  headers: { 'tidemark-job-dedupe': dedupe },
})

describe.each(TOPOLOGIES)('$name', ({ deploy }) => {
  const shared = shareCluster(deploy)

  it("runs a job once across keys, delays and added partitions, and gives each duplicate the first job's result", async () => {
    const { tm } = shared()
    const queue = await newQueue(shared(), 'once')
    const gate = Promise.withResolvers<void>()
    const worker = startWorker(queue, { concurrency: 8 }, () => gate.promise)
    const first = await queue.add('first', { dedupe: 'x' })
    await expect.poll(() => worker.started).toEqual(['first'])
    await tm.admin.growTopic('once', 4)
    const ids = await Promise.all([
      ...times(4, (partition) => queue.add('again', { dedupe: 'x', key: `k${partition}`, partition })),
      queue.add('later', { dedupe: 'x', delay: 100 }),
      tm.transaction((tx) => tx.add(queue, 'atomic', { dedupe: 'x' })),
    ])
    const results = Promise.all([first, ...ids].map((id) => queue.result(id)))
    for (const id of ids)
      await expect.poll(() => queue.status(id)).toMatchObject({ state: 'running', duplicateOf: { partition: 0, offset: 0 } })
    gate.resolve()
    expect(await results).toEqual(times(7, () => 'FIRST'))
    expect(await queue.result({ partition: 3, offset: 0 })).toBe('FIRST')
    expect(worker.started).toEqual(['first'])
  })

  it('measures the window between the records, also after a reset', async () => {
    const { tm } = shared()
    const queue = await newQueue(shared(), 'window', { configs: { 'jobs.dedupe.window.ms': '1h' } })
    const startMs = Date.now() - 86_400_000
    await tm.producer().send(
      'window',
      [0, 59, 60, 119, 121].map((minutes) => recordOf(String(minutes), 'x', startMs + minutes * 60_000)),
    )
    for (let run = 0; run < 2; run++) {
      const worker = startWorker(queue)
      await queue.result({ partition: 0, offset: 4 })
      await worker.stop()
      expect(worker.started).toEqual(['0', '60', '121'])
      await tm.admin.queues.reset({ topic: 'window', group: 'g' }, 'earliest')
    }
  })

  it('ignores an aborted record, and runs a redriven job', async () => {
    const { tm } = shared()
    const queue = await newQueue(shared(), 'redrive')
    const abort = tm.transaction(
      async (tx) => {
        const id = await tx.add(queue, 'aborted', { dedupe: 'x' })
        await expect.poll(() => queue.status(id)).toMatchObject({ state: 'waiting' })
        throw new Error('abort')
      },
      { bufferBytes: 1 },
    )
    await expect(abort).rejects.toThrow(/^abort$/)
    const worker = startWorker(queue, {}, ({ id }) => (id === undefined ? 'redriven' : Promise.reject(new Reject('no'))))
    for (const value of ['first', 'second'])
      expect(await failureOf(queue.result(await queue.add(value, { dedupe: 'x' })))).toMatch(/^JOB_FAILED.*no/)
    await expect.poll(() => endOffsetOf(tm, 'redrive.g.dead')).toBe(1)
    await tm.admin.queues.deadLetters.redrive({ topic: 'redrive', group: 'g' })
    await expect.poll(() => worker.started).toEqual(['first', 'first'])
  })

  it('does not apply the options in headers that a handler passes on', async () => {
    const { tm } = shared()
    const [parents, children] = [await newQueue(shared(), 'parents'), await newQueue(shared(), 'children')]
    startWorker(parents, {}, async ({ headers }) => {
      for (const value of ['a', 'b']) await tm.producer().send('children', { value, headers })
      for (const value of ['c', 'd']) await children.add(value, { headers })
    })
    await parents.add('parent', { dedupe: 'x' })
    const worker = startWorker(children)
    await expect.poll(() => worker.started).toEqual(['a', 'b', 'c', 'd'])
  })

  it('serves many clients on a new disk-backed cluster, and remembers the ids after a restart', async () => {
    const cluster = await deploy({ onDisk: true })
    const queue = await newQueue(cluster, 'many', { partitions: 4 })
    const submit = async (client: number): Promise<unknown> => {
      const own = textQueue(await cluster.connect(), 'many')
      return Promise.all(times(200, async (at) => own.result(await own.add(`j${at}`, { dedupe: `d${at}`, key: `${client}-${at}` }))))
    }
    const worker = startWorker(queue, { concurrency: 16 })
    for (const results of await Promise.all(times(5, submit))) expect(results).toEqual(times(200, (at) => `J${at}`))
    await cluster.restart()
    await submit(5)
    expect(worker.started).toHaveLength(200)
  })

  it('waits and warns at queues.dedupe_ids, but works through a backlog with more ids than that', async () => {
    const cluster = await deploy({ settings: queueSettings({ dedupeIds: 400 }) })
    const { tm } = cluster
    const queue = await newQueue(cluster, 'full', { partitions: 2, configs: { 'jobs.dedupe.window.ms': '1d' } })
    const startMs = Date.now() - 3_600_000
    await tm.producer().send(
      'full',
      times(1400, (at) => ({ ...recordOf(String(at >> 1), String(at >> 1), startMs + at * 100), partition: at % 2 })),
    )
    const worker = startWorker(queue, { concurrency: 16 })
    await expect.poll(() => worker.started.length).toBe(400)
    await expect.poll(() => warningsOf(tm, 'full')).toMatch(/QUEUE_LIMIT_REACHED.*queues.dedupe_ids/)
    await tm.admin.alterConfigs('full', { set: { 'jobs.dedupe.window.ms': '1s' } })
    await Promise.all([0, 1].map((partition) => queue.result({ partition, offset: 699 })))
    await expect.poll(() => worker.started.map(Number).sort((a, b) => a - b)).toEqual(times(700, Number))
  })

  it('skips the duplicates in the backlog of a key', async () => {
    const cluster = await deploy({ settings: queueSettings({ unfinished: 10 }) })
    const queue = await newQueue(cluster, 'hot')
    const ids = await Promise.all(times(80, (at) => queue.add(`j${at >> 1}`, { key: 'k', dedupe: String(at >> 1) })))
    const worker = startWorker(queue, { ordering: 'key' })
    expect(await Promise.all(ids.map((id) => queue.result(id)))).toEqual(times(80, (at) => `J${at >> 1}`))
    expect(worker.started).toEqual(times(40, (at) => `j${at}`))
  })
})
