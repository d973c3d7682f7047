/**
 * Makes a fixture with a job that was cancelled by its offset before its queue had read it, from the current code:
 * `node scripts/run.mjs test/compatibility/make-cancelled.ts <directory>`.
 */
import { makeFixture } from './pack-fixture.ts'

await makeFixture('cancelled', async (tm) => {
  await tm.admin.createTopic('jobs', { partitions: 1 })
  const jobs = tm.queue('jobs', { group: 'g', results: 'string' })
  // The id of a transactional job has no offset, so only the token in the stored outcome identifies the job.
  const id = await tm.transaction((tx) => tx.add(jobs, 'cancelled'))
  await jobs.cancel({ partition: 0, offset: 0 })
  return id
})
