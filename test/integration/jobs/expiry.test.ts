/** Jobs that expire before they start, and malformed option headers. */
import { describe, expect, it } from 'vitest'
import { TOPOLOGIES, shareCluster } from '../topologies.ts'
import { endOffsetOf, failureOf, newQueue, startWorker } from './job-support.ts'

const untilAfter = (time: Date): Promise<void> => expect.poll(() => Date.now()).toBeGreaterThan(time.getTime())

describe.each(TOPOLOGIES)('$name', ({ deploy }) => {
  const shared = shareCluster(deploy)

  it.each(['dead-letter', 'drop'])('does not start an overdue job with jobs.overdue=%s', async (name) => {
    const { tm } = shared()
    const queue = await newQueue(shared(), name, { configs: { 'jobs.overdue': name } })
    const late = await tm.producer().send(name, { value: 'late', headers: { 'tidemark-job-expires': String(Date.now() - 60_000) } })
    const timely = await queue.add('timely', { expires: '1h' })
    const worker = startWorker(queue)
    await queue.result(timely)
    expect(await failureOf(queue.result(late))).toMatch(/^JOB_FAILED.*overdue/)
    expect(worker.started).toEqual(['timely'])
    await expect
      .poll(() => tm.admin.queues.describe({ topic: name }))
      .toMatchObject([{ completed: 1, dead: 0, deadLettered: name === 'drop' ? 0 : 1 }])
  })

  it('expires blocked jobs, but retries a job that has started in time', async () => {
    const [queue, idle] = [await newQueue(shared(), 'started'), await newQueue(shared(), 'idle')]
    const never = await idle.add('never')
    let expires = new Date(0)
    startWorker(queue, { concurrency: 2, retry: { backoff: 1 } }, async ({ attempt }) => {
      await untilAfter(expires)
      if (attempt === 1) throw new Error('again')
    })
    await queue.result(await queue.add('warm-up'))
    expires = new Date(Date.now() + 3000)
    const [retried, blocked] = await Promise.all([queue.add('retried', { expires }), queue.add('blocked', { expires, after: [never] })])
    expect(await queue.result(retried)).toBe('RETRIED')
    expect(await failureOf(queue.result(blocked))).toMatch(/overdue/)
  })

  it('does not start a job that expires while it waits for its batch', async () => {
    const queue = await newQueue(shared(), 'batched')
    const [started, stop] = [[] as unknown[], new AbortController()]
    const ended = queue.workBatch((jobs) => void started.push(...jobs.map(({ value }) => value)), { wait: '4s', signal: stop.signal })
    const [late, timely] = await Promise.all([queue.add('late', { expires: '2s' }), queue.add('timely')])
    expect(await failureOf(queue.result(late))).toMatch(/overdue/)
    await expect.poll(() => queue.status(timely)).toMatchObject({ state: 'completed' })
    stop.abort()
    await ended
    expect(started).toEqual(['timely'])
  })

  it.each([
    ['dedupe', ''],
    ['expires', 'tomorrow'],
    ['after', '1,2'],
    ['if-dependency-fails', 'maybe'],
    ['id', '17'],
  ])('dead-letters only the job with a malformed %s header', async (option, text) => {
    const { tm } = shared()
    const queue = await newQueue(shared(), option)
    const headers = { [`tidemark-job-${option}`]: text }
    await tm.producer().send(option, [{ key: 'k', value: 'before' }, { key: 'k', value: 'bad', headers }, { value: 'behind' }])
    const worker = startWorker(queue, { ordering: 'latest' })
    expect(await failureOf(queue.result({ partition: 0, offset: 1 }))).toContain(`the header tidemark-job-${option} is malformed`)
    await expect.poll(() => worker.started).toEqual(['before', 'behind'])
    await expect.poll(() => endOffsetOf(tm, `${option}.g.dead`)).toBe(1)
  })
})
