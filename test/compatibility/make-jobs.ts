/**
 * Makes a fixture with job options from the current code: `node scripts/run.mjs test/compatibility/make-jobs.ts <directory>`.
 * `stored-jobs.test.ts` describes its contents.
 */
import { RateLimited } from '../../client/index.ts'
import { makeFixture } from './pack-fixture.ts'

await makeFixture('jobs', async (tm) => {
  const configs = { 'jobs.dedupe.window.ms': '1d', 'jobs.overdue': 'drop', 'backlog.max.records': '100', 'backlog.groups': 'g' }
  for (const name of ['parts', 'jobs']) await tm.admin.createTopic(name, { partitions: 1, configs })
  const parts = tm.queue('parts', { group: 'g', results: 'string' })
  const jobs = tm.queue('jobs', { group: 'g', results: 'string' })
  const part = await parts.add('part')
  const first = await jobs.add('first', { dedupe: 'x' })
  const ids = {
    blocked: await jobs.add('blocked', { after: [part, first] }),
    overdue: await jobs.add('overdue', { after: [part], expires: '30s' }),
    duplicate: await jobs.add('duplicate', { dedupe: 'x' }),
    cancelled: await jobs.add('cancelled', { delay: '30s' }),
    delayed: await jobs.add('delayed', { delay: '30s' }),
    transactional: await tm.transaction((tx) => tx.add(jobs, 'transactional')),
  }
  await jobs.cancel(ids.cancelled)
  const stop = new AbortController()
  let calls = 0
  const worker = jobs.work(
    ({ value }) => {
      if (calls++ === 0) throw new RateLimited('10ms')
      return String(value)
    },
    { limits: { concurrency: 1 }, signal: stop.signal },
  )
  await Promise.all([jobs.result(ids.duplicate), jobs.result(ids.transactional)])
  stop.abort()
  await worker
  return ids
})
