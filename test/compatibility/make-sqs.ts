/**
 * Makes a fixture with SQS queues from the current code: `node scripts/run.mjs test/compatibility/make-sqs.ts <directory>`.
 * `stored-sqs.test.ts` describes its contents.
 */
import { FIFO, redriveTo, sqsAt, TestQueue } from '../support/sqs.ts'
import { makeFixture } from './pack-fixture.ts'

await makeFixture('sqs', async (tm, address) => {
  const sqs = sqsAt(`http://${address}`)
  await TestQueue.create(sqs, 'dead')
  const queue = await TestQueue.create(sqs, 'work', { ...redriveTo('dead'), VisibilityTimeout: '0' })
  await sqs.tagQueue({ ...queue.at, Tags: { team: 'billing' } })
  const { MessageId } = await queue.send('failed', { MessageAttributes: { size: { DataType: 'Number', StringValue: '1' } } })
  await queue.next()
  await queue.receive({ WaitTimeSeconds: 2 })
  await queue.send('late')
  const late = await queue.next()
  const ordered = await TestQueue.create(sqs, 'ordered.fifo', FIFO)
  await tm.admin.alterConfigs('ordered.fifo', { set: { 'jobs.dedupe.window.ms': '1d' } })
  await ordered.sendAll(['first', 'second'], { MessageGroupId: 'g' })
  await ordered.delete(await ordered.next())
  await tm.admin.rules.add([
    { user: 'app', operation: 'all', topic: '*' },
    { user: 'app', operation: 'all', group: '*' },
  ])
  return { failedId: MessageId, late, attributes: await queue.attributes(), key: await tm.admin.users.createAccessKey('app') }
})
