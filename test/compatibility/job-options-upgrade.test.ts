/** Job ids, job options, SQS queues and access keys fail clearly while a cluster has a node of an earlier version. */
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { usePlace } from '../faults/support.ts'
import { lettersOf, startFailingWorker, textQueue, times } from '../integration/jobs/job-support.ts'
import { errorOf, sqsAt } from '../support/sqs.ts'
import { extractVersion } from './history.ts'

const place = usePlace()

it('adds no job, cancels no other job and stores no setting or access key through either node', async (context) => {
  const directory = await place.directory()
  const old = await place.node(join(directory, 'old'), ['--node-id', '1'])
  old.sources = extractVersion(context, 'version-0.2.0')
  await old.start()
  const current = await place.node(join(directory, 'current'), ['--node-id', '2', '--set', `join=${old.address}`, '--set', 'roles=broker'])
  await current.start()
  const refusal = await errorOf(sqsAt(`http://${current.address}`).createQueue({ QueueName: 'sqs' }))
  expect(refusal).toMatch(/UnsupportedOperation.*upgrade or remove node 1/)
  for (const [topic, node] of Object.entries({ old, current })) {
    const tm = await place.connect(node.address)
    await tm.admin.createTopic(topic, { partitions: 1, replicas: 1 })
    const receipt = await tm.producer().send(topic, { value: 'plain' })
    const queue = tm.queue(topic, { group: 'g' })
    const id = `j~${topic}~g~0~aAAAAAAAAAAAA~0`
    await expect(queue.add('a', { dedupe: 'x' })).rejects.toMatchObject({ code: expect.stringMatching(/UPGRADE_REQUIRED|UNSUPPORTED/) })
    await expect(queue.status(id)).rejects.toMatchObject({ code: 'UPGRADE_REQUIRED' })
    await expect(queue.result(id)).rejects.toMatchObject({ code: 'UPGRADE_REQUIRED' })
    await expect(queue.cancel(id)).rejects.toMatchObject({ code: expect.stringMatching(/UPGRADE_REQUIRED|UNKNOWN_JOB/) })
    await expect(tm.admin.alterConfigs(topic, { set: { 'jobs.overdue': 'drop' } })).rejects.toThrow()
    await expect(tm.admin.users.createAccessKey('app')).rejects.toMatchObject({
      code: expect.stringMatching(/UPGRADE_REQUIRED|UNSUPPORTED/),
    })
    expect(await tm.admin.users.list()).toEqual([])
    expect(await queue.status(receipt)).toMatchObject({ state: 'waiting' })
    expect(await tm.admin.offsets(topic)).toMatchObject([{ highWatermark: 1n }])
  }
})

it('refuses a retry next to version 0.3.0, and runs redriven jobs that have dependencies', async (context) => {
  const directory = await place.directory()
  const old = await place.node(join(directory, 'old'), ['--node-id', '1'])
  old.sources = extractVersion(context, 'version-0.3.0')
  await old.start()
  const tm = await place.connect(old.address)
  await tm.admin.createTopic('parts', { partitions: 1, replicas: 1 })
  const [parts, joins] = [textQueue(tm, 'parts'), textQueue(tm, 'joins')]
  const first = startFailingWorker(parts, [])
  const part = await parts.add('part')
  await parts.result(part)
  await first.stop()
  const current = await place.node(join(directory, 'current'), ['--node-id', '2', '--set', `join=${old.address}`, '--set', 'roles=broker'])
  await current.start()
  const leadersOf = async (topic: string) => (await tm.admin.describeTopic(topic)).partitions.map(({ leader }) => leader)
  const move = async (topic: string, leaders: number[]) => {
    await Promise.all(leaders.map((leader, partition) => tm.admin.cluster.reassign(topic, partition, [leader])))
    await expect.poll(() => tm.admin.cluster.reassignments()).toEqual([])
    expect(await leadersOf(topic)).toEqual(leaders)
  }
  // The old node must coordinate all queues. The cluster moves replicas to the new node unless that has its share.
  await tm.admin.createTopic('share', { partitions: 24, replicas: 1 })
  await move('share', Array(24).fill(2))
  await move('__queue_state', Array(12).fill(1))
  await tm.admin.createTopic('joins', { partitions: 2, replicas: 1 })
  await move('joins', [1, 2])
  const worker = startFailingWorker(joins, ['join'])
  const [id = ''] = await Promise.all(times(2, (partition) => joins.add('join', { partition, after: [part] })))
  await expect.poll(() => lettersOf(tm, 'joins')).toHaveLength(2)
  await expect(joins.retry(id)).rejects.toMatchObject({ code: expect.stringMatching(/UPGRADE_REQUIRED|UNSUPPORTED/) })
  worker.failing.clear()
  await tm.admin.queues.deadLetters.redrive({ topic: 'joins', group: 'g' })
  expect(await Promise.all(times(2, (partition) => joins.result({ partition, offset: 1n })))).toEqual(['JOIN', 'JOIN'])
  expect(await leadersOf('__queue_state')).toEqual(Array(12).fill(1))
  await worker.stop()
})
