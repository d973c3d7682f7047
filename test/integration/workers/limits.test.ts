/** `limits.concurrency` and `RateLimited`, through the library and HTTP. Failovers are in `test/sim/scenarios/worker-limits.test.ts`. */
import { describe, expect, it } from 'vitest'
import { RateLimited } from '../../../client/index.ts'
import { startTidemark } from '../../../testing/index.ts'
import { Bucket, untilArchived } from '../archive/archive-support.ts'
import { fromAllNodes, newQueue, startWorker, textQueue } from '../jobs/job-support.ts'
import { TOPOLOGIES } from '../topologies.ts'
import { sharedCluster, start, times } from './support.ts'

/** Holds its callers until `size` of them are waiting, so that work proceeds only while the limit is reached. */
function barrier(size: number): () => Promise<void> {
  const waiting: (() => void)[] = []
  return () =>
    new Promise((resolve) => {
      if (waiting.push(resolve) === size) for (const pass of waiting.splice(0)) pass()
    })
}

describe.each(TOPOLOGIES)('$name', ({ deploy, isSecured }) => {
  const { cluster, fill, queue, totals } = sharedCluster(deploy)

  async function post(topic: string, action: string, body: object, headers = {}) {
    const init = { method: 'POST', headers: { 'content-type': 'application/json', ...headers }, body: JSON.stringify(body) }
    const response = await cluster().fetch(`/queues/${topic}/${action}`, init)
    const text = await response.text()
    const { jobs = [] } = JSON.parse(text) as { jobs?: { receipt: string; attempt: number }[] }
    return { status: response.status, text, jobs }
  }
  const receive = async (topic: string, body: object = {}) => (await post(topic, 'receive', { group: 'g', lease: '1h', ...body })).jobs

  it.each([0, '2s'])('HTTP workers with wait %s reach the concurrency limit on 32 partitions, and do not exceed it', async (wait) => {
    const topic = `http-${wait}`
    await fill(topic, times(32, String), 32)
    const pass = barrier(8)
    let [startedCount, runningCount, peakCount] = [0, 0, 0]
    const workers = times(10, async () => {
      while (startedCount < 32)
        for (const { receipt } of await receive(topic, { wait, limits: { concurrency: 8 } })) {
          startedCount++
          peakCount = Math.max(peakCount, ++runningCount)
          await pass()
          runningCount--
          await post(topic, 'ack', { receipt })
        }
    })
    await Promise.all(workers)
    expect(peakCount).toBe(8)
    expect(await totals(topic)).toMatchObject({ completed: 32, failed: 0 })
  })

  it('gives all permits to one partition, and passes them on to an added partition', async () => {
    await fill('grown', times(3, String))
    const request = { max: 10, limits: { concurrency: 3 } }
    const jobs = await receive('grown', { ...request, wait: '30s' })
    expect(jobs).toHaveLength(3)
    await cluster().admin.admin.growTopic('grown', 2)
    await cluster().untilInSync()
    const records = times(5, () => ({ value: '', partition: 1 }))
    await (await cluster().connect()).producer().send('grown', records)
    expect(await receive('grown', request)).toEqual([])
    expect(await receive('grown')).toEqual([])
    await post('grown', 'ack', { receipt: jobs[0]?.receipt })
    expect(await receive('grown', { ...request, wait: '30s' })).toHaveLength(1)
  })

  it('shares the limit between work, transactional work and receive', async () => {
    await fill('mixed', times(40, String), 8)
    await fill('output', [])
    const [pass, limits, tm] = [barrier(5), { concurrency: 5 }, await cluster().connect()]
    start((signal) => queue('mixed').work(pass, { concurrency: 3, limits, signal }))
    start((signal) =>
      queue('mixed').work((_, { tx }) => pass().then(() => tx.send('output', { value: '' })), {
        delivery: 'effectively-once',
        concurrency: 3,
        limits,
        signal,
      }),
    )
    const receiving = (async () => {
      for await (const job of tm.queue('mixed', { group: 'g' }).receive({ max: 10, limits })) await pass().then(() => job.ack())
    })()
    await expect.poll(() => totals('mixed')).toMatchObject({ completed: 40, failed: 0 })
    await tm.close()
    await receiving
  })

  it('counts a handler that has timed out until it returns', async () => {
    await fill('slow', times(2, String))
    const [timedOut, gate, limits] = [Promise.withResolvers<unknown>(), Promise.withResolvers<void>(), { concurrency: 1 }]
    start((signal) => queue('slow').work(() => gate.promise, { limits, timeout: 20, lease: '1h', onError: timedOut.resolve, signal }))
    await timedOut.promise
    expect(await receive('slow', { limits, wait: 300 })).toEqual([])
    expect(await totals('slow')).toMatchObject({ leased: 1, failed: 0 })
    gate.resolve()
    await expect.poll(() => totals('slow')).toMatchObject({ completed: 1, failed: 1 })
  })

  const PAUSES: Record<string, (topic: string) => Promise<unknown>> = {
    work: async (topic) => {
      const stop = start((signal) => queue(topic).work(() => Promise.reject(new RateLimited('1h')), { retry: { attempts: 1 }, signal }))
      await expect.poll(async () => (await totals(topic)).warnings).toEqual(['QUEUE_RATE_LIMITED'])
      await stop()
    },
    receive: async (topic) => {
      for await (const job of queue(topic).receive({ attempts: 1 })) return job.rateLimited('1h')
    },
    http: async (topic) => {
      const [first, second] = await receive(topic, { attempts: 1, max: 2, wait: '30s' })
      await post(topic, 'retry', { receipt: first?.receipt, rateLimited: true, after: '1h' })
      await post(topic, 'retry', { receipt: second?.receipt, rateLimited: true, after: 1 })
    },
  }

  it.each(Object.entries(PAUSES))('%s pauses every partition without using an attempt, until `queue retry`', async (name, pause) => {
    const topic = `paused-${name}`
    await fill(topic, times(8, String), 4)
    await pause(topic)
    expect(await receive(topic, { wait: 200 })).toEqual([])
    await expect.poll(() => totals(topic)).toMatchObject({ ready: 8, failed: 0, warnings: ['QUEUE_RATE_LIMITED'] })
    expect(await receive(topic, { group: 'other', wait: '30s' })).toHaveLength(1)
    const attempts: number[] = []
    start((signal) => queue(topic).work(({ attempt }) => attempts.push(attempt), { signal }))
    await cluster().tm.admin.queues.retryNow({ topic, group: 'g' })
    await expect.poll(() => totals(topic)).toMatchObject({ completed: 8, warnings: [] })
    expect(attempts).toEqual(times(8, () => 1))
  })

  it('keeps a pause across a restore, and then runs all jobs under the concurrency limit', async () => {
    const [options, limits] = [new Bucket().options(), { concurrency: 2 }]
    const lost = await deploy(options)
    const before = await newQueue(lost, 'restored', { partitions: 2 })
    const ids = await Promise.all(times(6, (at) => before.add(`${at}`, { partition: at % 2 })))
    const jobs = before.receive({ limits, max: 2, lease: '2s' })[Symbol.asyncIterator]()
    await jobs.next()
    await (await jobs.next()).value?.rateLimited('1h')
    await untilArchived(lost)
    await lost.close()
    const restored = await deploy(options)
    await restored.tm.admin.archive.restoreCluster()
    const after = textQueue(restored.tm, 'restored')
    const worker = startWorker(after, { limits, concurrency: 4 })
    await expect.poll(() => fromAllNodes(restored, '/healthz')).toContain('paused in all partitions of restored')
    expect(await fromAllNodes(restored, '/metrics')).toContain('tidemark_node_warning{code="QUEUE_RATE_LIMITED"} 1')
    expect(worker.started).toEqual([])
    await restored.tm.admin.queues.retryNow({ topic: 'restored', group: 'g' })
    expect(await Promise.all(ids.map((id) => after.result(id)))).toEqual(times(6, String))
  })

  it('refuses invalid or unauthorized requests, and does not pause', async () => {
    await fill('invalid', ['a'])
    const receipt = (await receive('invalid', { wait: '30s' }))[0]?.receipt
    for (const [action, body, message] of [
      ['receive', { group: 'g', limits: { concurrency: 0 } }, 'limits.concurrency is 0'],
      ['receive', { group: 'g', limits: { concurrency: 1_000_001 } }, 'from 1 to 1000000'],
      ['retry', { receipt, rateLimited: '30s' }, 'expected true or false'],
      ['retry', { receipt, rateLimited: true, after: '2d' }, 'of a pause'],
    ] as const)
      expect(await post('invalid', action, body)).toMatchObject({ status: 400, text: expect.stringContaining(message) })
    for (const pause of ['2d', 'soon', '30', Number.NaN, undefined])
      expect(() => new RateLimited(pause as number)).toThrow('rate-limited job')
    if (isSecured) {
      const { headers } = await cluster().createUser('stranger')
      expect(await post('invalid', 'retry', { receipt, rateLimited: true }, headers)).toMatchObject({ status: 403 })
    }
    expect(await totals('invalid')).toMatchObject({ leased: 1, warnings: [] })
  })
})

it('the test clock ends a pause', async () => {
  await using node = await startTidemark()
  const tm = await node.connect()
  await tm.admin.createTopic('jobs', { partitions: 2 })
  await tm.producer().send('jobs', { value: 'job' })
  const attempts: number[] = []
  for await (const job of tm.queue('jobs', { group: 'g' }).receive()) {
    if (attempts.push(job.attempt) === 2) return await job.ack().then(() => expect(attempts).toEqual([1, 1]))
    await job.rateLimited('1h')
    await node.advanceTime('1h')
  }
})
