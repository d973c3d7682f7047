/** Topics that are created automatically for a queue. */
import { expect, it } from 'vitest'
import { TOPOLOGIES } from '../topologies.ts'
import { startWorker, textQueue } from './job-support.ts'

it.each(TOPOLOGIES)('$name: only a topic that is created for a queue holds its unfinished jobs', async ({ deploy }) => {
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
  await expect.poll(() => tm.admin.describeTopic('worked')).toBeDefined()
  const held = []
  for (const name of ['sent', 'existing', 'added', 'flow', 'posted', 'worked'])
    if ((await tm.admin.describeTopic(name)).configs['retention.hold.unfinished'] === 'true') held.push(name)
  expect(held).toEqual(['added', 'flow', 'posted', 'worked'])
})
