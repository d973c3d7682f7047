/** Topics that are created automatically for a queue. */
import { expect, it } from 'vitest'
import { TOPOLOGIES } from '../topologies.ts'
import { startWorker, textQueue } from './job-support.ts'

it.each(TOPOLOGIES)('$name: every way to add or work on jobs creates the topic and its queue', async ({ deploy }) => {
  const cluster = await deploy({ settings: { autoCreateTopics: true } })
  const { tm } = cluster
  await cluster.createTopic('existing')
  const post = { method: 'POST', headers: { 'content-type': 'application/json' }, body: '{"group":"g","value":"x"}' }
  startWorker(textQueue(tm, 'worked'))
  await Promise.all([
    tm.producer().send('sent', { value: 'x' }),
    textQueue(tm, 'existing').add('x'),
    textQueue(tm, 'added').add('x'),
    tm.transaction((tx) => tx.add(textQueue(tm, 'flow'), 'x')),
    cluster.fetch('/queues/posted/add', post).then((response) => response.text()),
  ])
  const topicsWithQueues = async () => new Set((await tm.admin.queues.describe()).map(({ topic }) => topic))
  await expect.poll(topicsWithQueues).toEqual(new Set(['existing', 'added', 'flow', 'posted', 'worked']))
})
