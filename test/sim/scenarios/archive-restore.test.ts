import { expect, it } from 'vitest'
import { ARCHIVE_CONFIG } from '../archive-workload.ts'
import { play } from './scenario.ts'

it.for([1, 3])('a copy of an existing topic does not wait for the objects of deleted topics, on %i nodes', (nodeCount) => {
  const config = { archive: { ...ARCHIVE_CONFIG.archive, everyMs: 3_600_000, keptMs: 3_600_000 } }
  return play({ nodeCount, replicas: nodeCount, config }, async ({ cluster, admin }) => {
    const producer = cluster.openClient().tm.producer()
    for (const topic of ['existing', 'deleted']) {
      await cluster.run(admin.createTopic(topic, { partitions: 1, replicas: nodeCount }))
      await cluster.run(producer.send(topic, { value: topic }))
    }
    await cluster.run(admin.archive.createPoint())
    const { topicId } = await cluster.run(admin.describeTopic('deleted'))
    await cluster.run(admin.deleteTopic('deleted'))
    const held = cluster.bucket.hold(({ key }) => key.includes(topicId))
    await cluster.run(admin.archive.restoreTopic('existing', { as: 'copy' }))
    held.release()
    expect(await cluster.run(admin.offsets('copy'))).toMatchObject([{ highWatermark: 1n }])
    if (nodeCount > 1) cluster.leaderOf('copy')?.kill()
    const messages = await cluster.run(Array.fromAsync(cluster.openClient().tm.consumer('copy', { start: 'earliest', end: 'now' })))
    expect(messages.map(({ value }) => String(value))).toEqual(['existing'])
  })
})
