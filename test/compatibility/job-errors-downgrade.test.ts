/** Version 0.4.0 takes over a queue whose state has the errors of a retrying job. */
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { usePlace } from '../faults/support.ts'
import { startFailingWorker, startWorker, textQueue } from '../integration/jobs/job-support.ts'
import { extractVersion } from './history.ts'

const place = usePlace()

it('ignores the errors, and runs the job', async (context) => {
  const sources = extractVersion(context, 'version-0.4.0')
  const node = await place.node(join(await place.directory(), 'node'), [])
  await node.start()
  const tm = await place.connect(node.address)
  await tm.admin.createTopic('jobs', { partitions: 1 })
  const queue = textQueue(tm, 'jobs')
  const failing = startFailingWorker(queue, ['a'], { retry: { backoff: '1h' } })
  const id = await queue.add('a')
  await expect.poll(() => queue.status(id)).toMatchObject({ state: 'delayed', errors: [{ reason: 'the bank refuses a' }] })
  await failing.stop()
  await node.stop('SIGKILL')
  node.sources = sources
  await node.start()
  const { state, attempts, errors } = await queue.status(id)
  expect([state, attempts, errors]).toEqual(['delayed', 1, undefined])
  const worker = startWorker(queue)
  await queue.runNow(id)
  expect(await queue.result(id)).toBe('A')
  await worker.stop()
})
