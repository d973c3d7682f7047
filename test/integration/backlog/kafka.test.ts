/** Kafka produce requests for a full partition. `test/interop/kafka-clients/backlog.ts` tests the real clients. */
import { describe, expect, it, onTestFinished } from 'vitest'
import { INIT_PRODUCER_ID, PRODUCE } from '../../../broker/transport/kafka/schemas/data.ts'
import { BatchBuilder } from '../../../protocol/records/batch-builder.ts'
import { RawClient } from '../../support/raw-kafka-client.ts'
import { kafkaClient } from '../auth/raw-clients.ts'
import { eventually, OPEN_NODE, TOPOLOGIES } from '../topologies.ts'
import { allowTransactions, RawProducer } from '../transactions/kafka-support.ts'
import { Limited, useLimited } from './support.ts'

const [NONE, NOT_ENOUGH_REPLICAS, POLICY_VIOLATION] = [0, 19, 44]

/** Returns a function that sends one record to each of the partitions, and resolves with their error codes. */
async function producerOf({ cluster, name }: Limited, version: number) {
  const leader = await cluster.leaderOf(name)
  const client = cluster.user === undefined ? await RawClient.connect(leader.port) : await kafkaClient(leader, cluster.user)
  onTestFinished(() => client[Symbol.dispose]())
  const { producerId } = await client.ask(INIT_PRODUCER_ID, 4, { transactionalId: null, transactionTimeoutMs: 0 })
  return async (value: string, baseSequence: number, { partitions = [0], timeoutMs = 60_000, acks = -1 } = {}) => {
    const builder = new BatchBuilder()
    builder.append(null, Buffer.from(value), Date.now())
    const records = [builder.buildSync('none', { id: producerId, epoch: 0, baseSequence })]
    const topicData = [{ name, partitionData: partitions.map((index) => ({ index, records })) }]
    const { responses } = await client.ask(PRODUCE, version, { acks, timeoutMs, topicData })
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

  it('holds a request with acks=0 until there is room, and closes the connection if it refuses one', async () => {
    const topic = await limited('unacknowledged', 1)
    const send = await producerOf(topic, 11)
    // There is no response, so the call ends with the connection.
    send('held', 0, { acks: 0 }).catch(() => {})
    expect(await topic.values()).toEqual(['0'])
    await topic.finish(1)
    await eventually(async () => expect(await topic.values()).toEqual(['0', 'held']))
    await expect(send('refused', 1, { acks: 0, timeoutMs: 100 })).rejects.toThrow('the connection was ended')
    expect(await topic.values()).toEqual(['0', 'held'])
  })

  it.for([11, 12])('keeps a transaction open after a refusal, and commits it in the full partition (Produce v%i)', async (version) => {
    const topic = await limited(`transaction-${version}`, 1)
    const { cluster, name } = topic
    await allowTransactions(cluster)
    const producer = await RawProducer.start(cluster, name, { isV2: version === 12 })
    await producer.write(name, 'elsewhere', 1)
    if (version === 11) await producer.addPartition(name)
    const leader = await producer.connection(await cluster.leaderOf(name))
    const send = async () =>
      (await leader.ask(PRODUCE, version, producer.produceRequest(name, 'retried', 0))).responses[0]?.partitionResponses[0]
    expect(await send()).toMatchObject({ errorCode: NOT_ENOUGH_REPLICAS, errorMessage: expect.stringContaining('backlog.max.records') })
    await topic.finish(1)
    await eventually(async () => expect(await send()).toMatchObject({ errorCode: NONE }))
    expect(await producer.end('commit')).toBe(NONE)
    await eventually(async () => expect([await topic.values(), await topic.values(1)]).toEqual([['0', 'retried'], ['elsewhere']]))
  })
})

it('refuses the whole request of an old client, and only the full partition of a current one', async () => {
  const topic = await Limited.create(await OPEN_NODE.deploy(), 'mixed', 1)
  const [old, current] = [await producerOf(topic, 7), await producerOf(topic, 11)]
  expect(await old('old', 0, { partitions: [0, 1], timeoutMs: 100 })).toEqual([POLICY_VIOLATION, POLICY_VIOLATION])
  expect(await current('current', 0, { partitions: [0, 1] })).toEqual([NOT_ENOUGH_REPLICAS, NONE])
  expect(await topic.values(1)).toEqual(['current'])
})
