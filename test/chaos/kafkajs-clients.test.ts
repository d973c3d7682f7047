import { createRequire } from 'node:module'
import kafkajs from 'kafkajs'
import { expect, it, vi } from 'vitest'
import { client, clusterOf, numbers, startAll, valuesIn } from '../integration/cluster-support.ts'
import { REACH } from './kafkajs-clients.ts'

const require = createRequire(import.meta.url)

it('keeps kafkajs from skipping a send after its seed connection has closed during a metadata request', async () => {
  const nodes = await clusterOf(3)
  await startAll(nodes)
  const tm = await client(...nodes)
  await tm.admin.createTopic('t', { partitions: 3 })
  const refresh = vi.spyOn(require('kafkajs/src/cluster/brokerPool.js').prototype, 'refreshMetadata')
  const kafka = new kafkajs.Kafka({ ...REACH, brokers: nodes.map(({ address }) => address), logLevel: kafkajs.logLevel.NOTHING })
  const producer = kafka.producer({ createPartitioner: kafkajs.Partitioners.DefaultPartitioner })
  await producer.connect()
  await producer.send({ topic: 't', messages: [{ value: 'first' }] })

  // A concurrent send calls `removeBroker` when its connection closes.
  const pool = refresh.mock.contexts[0]
  const { prototype: broker } = require('kafkajs/src/broker/index.js')
  const { metadata } = broker
  vi.spyOn(broker, 'metadata').mockImplementationOnce(function (topics) {
    pool.removeBroker(pool.seedBroker.connectionPool)
    return metadata.call(this, topics)
  })
  await pool.refreshMetadata(['t'])

  for (const value of numbers(3)) await producer.send({ topic: 't', messages: [{ value, partition: Number(value) }] })
  await producer.disconnect()
  expect((await valuesIn(tm, 't')).sort()).toEqual([...numbers(3), 'first'])
})
