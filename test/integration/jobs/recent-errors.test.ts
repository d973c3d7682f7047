/** Why and when a job is retried. */
import { describe, expect, it } from 'vitest'
import { shareCluster, TOPOLOGIES } from '../topologies.ts'
import { failureOf, newQueue, startFailingWorker, startWorker } from './job-support.ts'

const HOUR_MS = 3_600_000

describe.each(TOPOLOGIES)('$name', ({ deploy }) => {
  const shared = shareCluster(deploy)

  it('reports the errors and the next attempt of a retrying job', async () => {
    const queue = await newQueue(shared(), 'stuck')
    startWorker(queue, { retry: { backoff: '1h' } }, ({ attempt }) => Promise.reject(new Error(`failure ${attempt}`)))
    const id = await queue.add('a')
    await expect.poll(() => queue.status(id)).toMatchObject({ state: 'delayed', attempts: 1 })
    await queue.runNow(id)
    await expect.poll(() => queue.status(id)).toMatchObject({ state: 'delayed', attempts: 2 })
    const { errors, nextAttemptAt } = await queue.status(id)
    expect(errors).toEqual([1, 2].map((attempt) => ({ attempt, failedAt: expect.any(Number), reason: `failure ${attempt}` })))
    expect(nextAttemptAt).toBeGreaterThanOrEqual((errors?.[1]?.failedAt as number) + HOUR_MS)
    expect(await (await shared().fetch(`/queues/stuck/status?id=${id}`)).json()).toMatchObject({ errors, nextAttemptAt })
    expect(await shared().tm.admin.queues.peek({ topic: 'stuck', group: 'g' }, 0)).toMatchObject([{ errors, nextAttemptAt }])
  })

  it('starts with the first backoff again after a manual retry', async () => {
    const queue = await newQueue(shared(), 'again')
    const first = startFailingWorker(queue, ['a'], { retry: { attempts: 3, backoff: 0 } })
    const id = await queue.add('a')
    await failureOf(queue.result(id))
    await first.stop()
    startFailingWorker(queue, ['a'], { retry: { attempts: 3, backoff: '1h', backoffMax: '1d' } })
    await queue.retry(id)
    await expect.poll(() => queue.status(id)).toMatchObject({ state: 'delayed', attempts: 4 })
    const { errors: [error] = [], nextAttemptAt = 0 } = await queue.status(id)
    expect(Math.floor((nextAttemptAt - (error?.failedAt as number)) / HOUR_MS)).toBe(1)
  })
})
