/** Kafka produce requests for a full partition. `test/kafka-clients/backlog.ts` tests the real clients. */
import { describe, expect, it, onTestFinished } from 'vitest'
import { INIT_PRODUCER_ID, PRODUCE } from '../../../broker/transport/kafka/schemas/data.ts'
import { BatchBuilder } from '../../../protocol/batch-builder.ts'
import { RawClient } from '../../support/raw-kafka-client.ts'
import { kafkaClient } from '../auth/raw-clients.ts'
import { OPEN_NODE, TOPOLOGIES } from '../topologies.ts'
import { Limited, useLimited } from './support.ts'

const [NONE, NOT_ENOUGH_REPLICAS, POLICY_VIOLATION] = [0, 19, 44]

/** Returns a function that sends one record to each of the partitions, and resolves with their error codes. */
async function producerOf({ cluster, name }: Limited, version: number) {
  const leader = await cluster.leaderOf(name)
  const client = cluster.user === undefined ? await RawClient.connect(leader.port) : await kafkaClient(leader, cluster.user)
  onTestFinished(() => client[Symbol.dispose]())
  const { producerId } = await client.ask(INIT_PRODUCER_ID, 4, { transactionalId: null, transactionTimeoutMs: 0 })
  return async (value: string, baseSequence: number, { partitions = [0], timeoutMs = 60_000 } = {}) => {
    const builder = new BatchBuilder()
    builder.append(null, Buffer.from(value), Date.now())
    const records = [builder.buildSync('none', { id: producerId, epoch: 0, baseSequence })]
    const topicData = [{ name, partitionData: partitions.map((index) => ({ index, records })) }]
    const { responses } = await client.ask(PRODUCE, version, { acks: -1, timeoutMs, topicData })
    return responses[0]?.partitionResponses.map(({ errorCode }) => errorCode)
  }
}

describe.each(TOPOLOGIES)('$name', ({ deploy }) => {
  const limited = useLimited(deploy)

  it('refuses a new batch with a retriable error, but accepts the retry of a written one', async () => {
    const topic = await limited('current', 1, 0)
    const send = await producerOf(topic, 11)
    expect([await send('a', 0), await send('b', 1), await send('a', 0)]).toEqual([[NONE], [NOT_ENOUGH_REPLICAS], [NONE]])
    expect(await topic.values()).toEqual(['a'])
  })

  it('holds the request of an old client until there is room, unless it reuses the sequence number', async () => {
    const topic = await limited('held', 1)
    const send = await producerOf(topic, 7)
    const [abandoned, held] = [send('abandoned', 0), send('held', 0)]
    await topic.finish(1)
    expect([await abandoned, await held]).toEqual([[POLICY_VIOLATION], [NONE]])
    expect(await topic.values()).toEqual(['0', 'held'])
  })
})

it('refuses the whole request of an old client, and only the full partition of a current one', async () => {
  const topic = await Limited.create(await OPEN_NODE.deploy(), 'mixed', 1)
  const [old, current] = [await producerOf(topic, 7), await producerOf(topic, 11)]
  expect(await old('old', 0, { partitions: [0, 1], timeoutMs: 100 })).toEqual([POLICY_VIOLATION, POLICY_VIOLATION])
  expect(await current('current', 0, { partitions: [0, 1] })).toEqual([NOT_ENOUGH_REPLICAS, NONE])
  expect(await topic.values(1)).toEqual(['current'])
})
