/**
 * Makes a fixture with a group's partition count and a redriven job's original offset from the current code:
 * `node scripts/run.mjs test/compatibility/make-positions.ts <directory>`. `stored-positions.test.ts` describes its contents.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { makeFixture } from './pack-fixture.ts'

await makeFixture('positions', async (tm) => {
  for (const name of ['grown', 'jobs']) await tm.admin.createTopic(name, { partitions: 1 })
  await tm.producer().send('grown', { value: 'read' })
  for await (const message of tm.consumer('grown', { group: 'readers', start: 'earliest' })) {
    await message.commit()
    break
  }

  const queue = { topic: 'jobs', group: 'g' }
  for (const value of ['older', 'newer']) {
    await tm.producer().send('jobs', { key: 'a', value })
    for await (const job of tm.queue('jobs', { group: 'g' }).receive({ ordering: 'latest' })) {
      await job.reject(value)
      break
    }
  }
  while ((await tm.admin.queues.describe(queue))[0]?.deadLettered !== 2) await sleep(20)
  await tm.admin.queues.deadLetters.redrive(queue, { reason: 'older' })
  // Receiving the job stores it in the queue's state.
  for await (const job of tm.queue('jobs', { group: 'g' }).receive({ ordering: 'latest' })) {
    await job.release()
    break
  }
})
