/**
 * Makes a fixture with retried jobs from the current code: `node scripts/run.mjs test/compatibility/make-retries.ts <directory>`.
 * `stored-retries.test.ts` describes its contents.
 */
import { makeFixture } from './pack-fixture.ts'

await makeFixture('retries', async (tm) => {
  await tm.admin.createTopic('jobs', { partitions: 1, configs: { 'jobs.dedupe.window.ms': '1d' } })
  const jobs = tm.queue('jobs', { group: 'g', results: 'string' })
  const failed = await jobs.add('failed')
  const ids = {
    failed,
    dependent: await jobs.add('dependent', { after: [failed] }),
    retried: await jobs.add('retried', { key: 'a' }),
    redriven: await jobs.add('redriven', { key: 'b' }),
  }
  const stop = new AbortController()
  const error = Object.assign(new Error('down'), { stack: 'Error: down\n    at chargeCard (pay.js:1:1)' })
  const worker = jobs.work(() => Promise.reject(error), { ordering: 'latest', retry: { attempts: 1 }, signal: stop.signal, onError() {} })
  await Promise.allSettled(Object.values(ids).map((id) => jobs.result(id)))
  stop.abort()
  await worker
  await jobs.retry(ids.retried)
  for (let count = 0; count === 0; ) ({ count } = await tm.admin.queues.deadLetters.redrive({ topic: 'jobs', group: 'g' }, { key: 'b' }))
  await jobs.cancel(await jobs.add('replaced', { dedupe: 'x' }), { freeDedupe: true })
  return ids
})
