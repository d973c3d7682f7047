/** A restore of the newest records has at least what the newest restore point has. */
import { expect, it } from 'vitest'
import { OPEN_NODE } from '../topologies.ts'
import { RawProducer } from '../transactions/kafka-support.ts'
import { Bucket, contentOf, produce } from './archive-support.ts'

it('restores the records behind an open transaction, and the metadata, that only the point has', async () => {
  const bucket = new Bucket()
  const options = bucket.options({ everyMs: 3_600_000 })
  const lost = await OPEN_NODE.deploy(options)
  const expected = { first: ['behind'], later: ['before', 'behind'], empty: [] }
  for (const topic of Object.keys(expected)) await lost.createTopic(topic, { partitions: 1 })
  await produce(lost.tm, 'later', ['before'])
  const producer = await RawProducer.start(lost, 'open')
  for (const topic of ['first', 'later']) {
    await producer.write(topic, 'open')
    await produce(lost.tm, topic, ['behind'])
  }
  await lost.tm.admin.archive.createPoint()
  await lost.close()
  for (const key of await bucket.keys('.snapshot')) await bucket.change(key, () => undefined)

  const { tm } = await OPEN_NODE.deploy(options)
  const { warnings } = await tm.admin.archive.restoreCluster({ latest: true })
  expect(warnings).toEqual([expect.stringContaining('not from one moment')])
  for (const [topic, values] of Object.entries(expected)) expect((await contentOf(tm, topic)).map(({ value }) => value)).toEqual(values)
})
