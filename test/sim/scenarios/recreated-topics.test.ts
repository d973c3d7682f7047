/** Requests at a leader that does not know yet that its topic was deleted and created again. */
import { expect, it } from 'vitest'
import type { Broker } from '../../../broker/broker.ts'
import { ResponseShare } from '../../../broker/limits/response-memory.ts'
import { listOffsetsAtLeaders } from '../../../broker/queues/operations/at-leader.ts'
import { lookUpPositions } from '../../../broker/records/log-positions.ts'
import { nodeContext } from '../../../broker/records/node-context.ts'
import { type FetchResponse, fetch, fetchPartition } from '../../../broker/records/operations/fetch.ts'
import { findOffsets } from '../../../broker/records/operations/logs.ts'
import { TopicWriter } from '../../../broker/records/topic-writer.ts'
import { createTopics } from '../../../broker/topics/operations/topics.ts'
import { kafkaCodeOf } from '../../../broker/transport/kafka/errors.ts'
import { handleListOffsets } from '../../../broker/transport/kafka/handlers/offsets.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import { play, type Scenario, TOPIC } from './scenario.ts'

const NAME = 'again'
const FIRST = { topic: NAME, partition: 0, leaderEpoch: undefined, target: { kind: 'timestamp', timestampMs: 1 } } as const

/** Each looks for the first record, and returns what it has found, or its error. */
const LOOKUPS: Record<string, (s: Scenario, broker: Broker) => Promise<unknown>> = {
  'a coordinator': async (_, broker) => {
    const [position] = await lookUpPositions(broker, [FIRST])
    // The leader may still be opening the new partition.
    return position instanceof Error ? (position.retriable ? undefined : position) : position?.found
  },
  'a forwarding node': async (_, broker) => {
    const [result] = await listOffsetsAtLeaders(nodeContext(broker, 'test'), broker, [FIRST])
    return result?.error ?? result?.found
  },
  'a client': async (s) => (await s.admin.offsetsForTimestamp(NAME, new Date(1)))[0]?.offset,
}

function brokerOf(s: Scenario, nodeId: number): Broker {
  return s.node(nodeId).life?.inside?.broker() as Broker
}

function creationOn(nodeId: number) {
  return { topics: [{ name: NAME, places: [[nodeId]], configs: {} }], validateOnly: false }
}

/** Deletes a topic with one record, while the metadata of its leader is held back. */
async function deleteUnnoticed(s: Scenario) {
  const [stale, , controller] = s.nodesByController as [number, number, number]
  const broker = brokerOf(s, controller)
  await s.cluster.run(broker.controller.send('createTopics', creationOn(stale)))
  await s.cluster.run(s.cluster.openClient('writer').tm.producer().send(NAME, { value: 'old' }))
  const metadata = s.holdMetadata(stale)
  await s.cluster.run(broker.controller.send('deleteTopics', { names: [NAME] }))
  return { stale, broker, metadata }
}

it.each(Object.entries(LOOKUPS))('%s finds no record of the deleted topic', (_, lookUp) =>
  play({ config: { sessionTimeoutMs: 60_000 } }, async (s) => {
    const { stale, broker, metadata } = await deleteUnnoticed(s)
    await s.cluster.run(broker.controller.send('createTopics', creationOn(stale)))
    const found = lookUp(s, broker)
    await s.advance(100)
    metadata.release()
    expect(await s.cluster.run(found)).toBeUndefined()
  }),
)

it.each(['the controller', 'the stale leader'])('%s confirms the creation only when a lookup by name finds the new topic', (entry) =>
  play({ config: { sessionTimeoutMs: 60_000 } }, async (s) => {
    const { stale, broker, metadata } = await deleteUnnoticed(s)
    const creator = entry === 'the controller' ? broker : brokerOf(s, stale)
    let isConfirmed = false
    const creating = createTopics(nodeContext(creator, 'test'), creator, creationOn(stale)).finally(() => (isConfirmed = true))
    await s.advance(10_000)
    expect(isConfirmed).toBe(false)
    metadata.release()
    expect((await s.cluster.run(creating)).topics[0]?.error).toBeUndefined()
    const [end] = await s.cluster.run(findOffsets(brokerOf(s, stale), [{ ...FIRST, target: { kind: 'latest' } }]))
    expect(end?.error?.retriable || end?.found?.offset === 0).toBe(true)
  }),
)

it('the creation and its retry fail with a retriable error while the leader does not respond', () =>
  play({}, async (s) => {
    const { stale, broker, metadata } = await deleteUnnoticed(s)
    metadata.release()
    s.holdCalls(broker.config.nodeId, 'Cluster/DescribeTopics', 'asked by')
    for (const attempt of ['first', 'retry']) {
      const { topics } = await s.cluster.run(createTopics(nodeContext(broker, attempt), broker, creationOn(stale)))
      expect(topics[0]?.error).toMatchObject({ code: 'REQUEST_TIMED_OUT', retriable: true, outcome: 'indeterminate' })
    }
  }))

it('after the confirmation, the former leader does not report the end of the deleted topic to a Kafka client', () =>
  play({}, async (s) => {
    const { stale, broker, metadata } = await deleteUnnoticed(s)
    const { topics } = await s.cluster.run(createTopics(nodeContext(broker, 'test'), broker, creationOn(broker.config.nodeId)))
    expect(topics[0]?.error).toBeUndefined()
    const call = { broker: brokerOf(s, stale), context: nodeContext(brokerOf(s, stale), 'test'), version: 5 }
    const request = { topics: [{ name: NAME, partitions: [{ partitionIndex: 0, currentLeaderEpoch: -1, timestamp: -1 }] }] }
    const response = await s.cluster.run(handleListOffsets(call as never, request as never))
    expect(response.topics[0]?.partitions).toEqual([{ partitionIndex: 0, errorCode: kafkaCodeOf(new TidemarkError('UNAVAILABLE')) }])
    metadata.release()
  }))

/** Fetches by name, as a Kafka client does. */
async function fetchAt(s: Scenario, nodeId: number, topic: string) {
  const broker = brokerOf(s, nodeId)
  const request = { maxWaitMs: 0, minBytes: 0, maxBytes: 0, partitions: [fetchPartition(topic, 0, 0)] }
  const fetching = new Promise<FetchResponse>((done) =>
    fetch(nodeContext(broker, 'test'), broker, new ResponseShare(broker.responseMemory, 1024 ** 2), request, done),
  )
  return (await s.cluster.run(fetching)).results[0]
}

it('after the confirmation, the former leader neither reads nor writes the deleted topic', () =>
  play({}, async (s) => {
    const { stale, broker, metadata } = await deleteUnnoticed(s)
    await s.cluster.run(createTopics(nodeContext(broker, 'test'), broker, creationOn(broker.config.nodeId)))
    expect.soft(await fetchAt(s, stale, NAME)).toMatchObject({ error: { retriable: true }, batches: [] })
    const writer = await s.cluster.run(TopicWriter.open(nodeContext(brokerOf(s, stale), 'test'), brokerOf(s, stale), NAME, async () => []))
    const record = { key: null, value: Buffer.from('new'), headers: [], partition: 0, timestampMs: broker.time.now() }
    expect(await s.cluster.run(writer.write([record], { retryMs: 0 }))).toMatchObject([{ error: { retriable: true, outcome: 'failed' } }])
    metadata.release()
  }))

it('a leader serves fetches without a controller quorum', () =>
  play({ replicas: 1 }, async (s) => {
    await s.send(1)
    const { leader } = s
    for (const node of s.cluster.nodes) if (node !== leader) node.kill()
    await s.advance(10_000)
    expect(await fetchAt(s, leader.nodeId, TOPIC)).toMatchObject({ error: undefined, batches: [expect.anything()] })
  }))
