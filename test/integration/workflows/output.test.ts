/** The output of jobs and runs, in the library and as server-sent events. */
import { describe, expect, it } from 'vitest'
import { type OutputItem, Reject } from '../../../client/index.ts'
import { failureOf, newQueue, startWorker, times } from '../jobs/job-support.ts'
import { type Deployment, shareCluster, TOPOLOGIES } from '../topologies.ts'
import { deploy, fail } from './support.ts'

const withoutIds = (items: readonly OutputItem[]) => items.map((item) => ({ ...item, id: undefined }))
const chunk = (value: unknown, step?: string) => ({ type: 'chunk', value, ...(step && { step }) })

async function eventsOf(cluster: Deployment, path: string, lastId?: string): Promise<OutputItem[]> {
  const response = await cluster.fetch(path, { headers: { accept: 'text/event-stream', ...(lastId && { 'last-event-id': lastId }) } })
  const text = await response.text()
  expect(response.status, text).toBe(200)
  expect(text).not.toContain('event: error')
  return Array.from(text.matchAll(/^id: (.+)\ndata: (.+)$/gm), ([, id, data]) => ({ id, ...JSON.parse(data!) }))
}

describe.each(TOPOLOGIES)('$name', (topology) => {
  const shared = shareCluster(topology.deploy)

  it('follows a job while it runs, marks its retry, and resumes after any item', async () => {
    const queue = await newQueue(shared(), 'answers', { partitions: 2 })
    const id = await queue.add('question', { id: 'q/1', partition: 1, delay: 50 })
    const path = `/queues/answers/output?group=g&id=${encodeURIComponent('q/1')}`
    const [streamed, received] = [eventsOf(shared(), path), Promise.withResolvers<void>()]
    startWorker(queue, { retry: { attempts: 2, backoff: 10 } }, async (job) => {
      job.write(`attempt\n${job.attempt}`)
      await received.promise
      job.write({ large: 2n ** 40n })
      if (job.attempt === 1) fail('busy')
    })
    const items: OutputItem[] = []
    for await (const item of queue.output(id)) received.resolve(void items.push(item))
    const parts = [chunk('attempt\n1'), chunk({ large: 2 ** 40 }), { type: 'retry' }, chunk('attempt\n2'), chunk({ large: 2 ** 40 })]
    const expected = [...parts, { type: 'end', state: 'completed', result: 'QUESTION' }]
    expect([items, await streamed]).toMatchObject([expected, expected])
    for (const [at, { id: from }] of items.slice(0, -1).entries()) {
      expect(await Array.fromAsync(queue.output('q/1', { from }))).toEqual(items.slice(at + 1))
      expect(await eventsOf(shared(), path, from)).toMatchObject(expected.slice(at + 1))
    }
    expect((await shared().fetch(path, { headers: { 'last-event-id': (await streamed).at(-1)!.id } })).status).toBe(204)
    expect((await shared().fetch('/queues/answers/output?group=g&id=other')).status).toBe(404)
    expect(await failureOf(queue.output('other').next())).toMatch(/^UNKNOWN_JOB/)
  })

  it('ends with the failure of a job, and refuses chunks beyond the limits', async () => {
    const queue = await newQueue(shared(), 'limited')
    startWorker(queue, { retry: { attempts: 1 } }, (job) => {
      if (job.value === 'silent') throw new Reject('no answer')
      for (let count = 0; count < 257; count++) job.write('x'.repeat(job.value === 'large' ? 65_535 : 65_534))
    })
    const outputOf = async (value: string) => Array.fromAsync(queue.output(await queue.add(value)))
    expect(await outputOf('silent')).toMatchObject([{ type: 'end', state: 'failed', reason: 'no answer' }])
    expect(await outputOf('large')).toMatchObject([{ state: 'failed', reason: expect.stringContaining('64 KiB per chunk') }])
    expect((await outputOf('many')).slice(255)).toMatchObject([{ type: 'chunk' }, { reason: expect.stringContaining('16 MiB of output') }])
  })

  it('delivers the chunks of many jobs in order, each to its reader', async () => {
    const queue = await newQueue(shared(), 'many', { partitions: 3 })
    startWorker(queue, { concurrency: 50 }, async (job) => {
      for (let at = 0; at < 5; at++) job.write(await new Promise((resolve) => setImmediate(resolve, `${job.value} ${at}`)))
    })
    const outputs = await Promise.all(times(200, async (at) => Array.fromAsync(queue.output(await queue.add(`${at}`)))))
    expect(outputs).toMatchObject(times(200, (job) => [...times(5, (at) => chunk(`${job} ${at}`)), { state: 'completed' }]))
  })

  it('follows a run across a retry, a replay and a continuation', async () => {
    const start = () =>
      deploy(shared().tm, 'story', async (part, run) => {
        run.write(`part ${String(part)}`)
        if (part === 2) return 'end'
        await run.step('draft', ({ attempt }) => [run.write(attempt), attempt === 1 && fail('again')], {
          retry: { attempts: 2, backoff: 1 },
        })
        await run.waitFor('go')
        return run.continueAs(2)
      })
    const { flow, stop } = start()
    const id = await flow.start(1)
    const items: OutputItem[] = []
    const streamed = eventsOf(shared(), `/workflows/story/output?id=${id}`)
    for await (const item of flow.output(id))
      if (items.push(item) === 4) await Promise.all([stop().then(start), flow.signal(id, 'go', null)])
    const parts = [chunk('part 1'), chunk(1, 'draft'), { type: 'retry', step: 'draft' }, chunk(2, 'draft'), chunk('part 2')]
    expect(withoutIds(items)).toEqual([...parts, { type: 'end', state: 'completed', reason: '', result: 'end' }])
    expect(withoutIds(await streamed)).toEqual([...parts, { type: 'end', state: 'completed', result: 'end' }])
    expect(await Array.fromAsync(flow.output(id, { from: items[1]!.id }))).toEqual(items.slice(2))
    expect(await failureOf(flow.output(id, { from: '1.0.0.0' }).next())).toMatch(/^RESULT_EXPIRED/)
    expect(await failureOf(flow.output(id, { from: 'x' }).next())).toContain('is not the id of an output item')
  })
})
