import { expect, it } from 'vitest'
import { startWorker, textQueue } from '../integration/jobs/job-support.ts'
import { useNode } from './node.ts'

const { cli, json, node } = useNode()

it('queue status and queue peek show why and when a job is retried', async () => {
  const tm = await node().connect()
  await tm.admin.createTopic('orders', { partitions: 1 })
  const queue = textQueue(tm, 'orders')
  startWorker(queue, { retry: { backoff: '1h' } }, () => Promise.reject(new Error('503\u001b[2J')))
  const id = await queue.add('ship')
  await expect.poll(() => queue.status(id)).toMatchObject({ state: 'delayed' })
  const { errors, nextAttemptAt = 0 } = await queue.status(id)
  const [status, peek] = [
    ['queue', 'status', id],
    ['queue', 'peek', 'orders', '-g', 'g'],
  ]
  expect([await json(...status), await json(...peek)]).toMatchObject([{ errors, nextAttemptAt }, [{ errors, nextAttemptAt }]])
  for (const command of [status, peek]) {
    const { stdout } = await cli([...command, '-o', 'table'])
    expect(stdout).toContain(new Date(nextAttemptAt).toISOString())
    expect(stdout).toContain('503')
    expect(stdout).not.toContain('\u001b[2J')
  }
})
